"""The checks of the exercises. Each prints "Right", or "Not yet" with what it has seen.

Students: answer before you read on, because the texts in this file give some answers away.
"""

import inspect
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from decimal import Decimal
from typing import Any

from drawings import PEOPLE, Diagram
from hypothesis import strategies as st

from calliope import ConcurrentVersions, Journal
from calliope.domain import InMemory, Projection, Rejection
from crdts import CausalOrder, Crdt, ORSet, RWSet
from crdts.testing import Discrepancy, History, check_convergence
from replication import Node, QuorumTimeoutError
from replication.transports.memory import MemoryNetwork

WRITES = st.tuples(st.just("write"), st.tuples(st.integers(1, 9)))


class NotYet(Exception):
    """The answer is missing or wrong. The text is for the student."""


@contextmanager
def verdict(explanation: str) -> Iterator[None]:
    """Print how the block ends. A wrong answer raises no error, so that "Run All Cells" reaches the end of a lesson."""
    try:
        yield
    except NotYet as reason:
        print(f"Not yet: {reason}")
    else:
        print(f"Right. {explanation}")


def expect(holds: object, otherwise: str) -> None:
    if not holds:
        raise NotYet(otherwise)


def expect_answers(**answers: object) -> None:
    for name, answer in answers.items():
        expect(answer is not None, f"`{name}` is still None. Answer in the cell above, and run that cell first.")


# Lesson 1


def remove_wins(diagram: Diagram, prediction: set[str]) -> None:
    with verdict("In a remove-wins set, a removal also beats the additions that are concurrent to it."):
        expect_answers(my_diagram=diagram, prediction=prediction)
        expect(isinstance(diagram.replicas["ana"], RWSet), "the replicas of your diagram are not of the type RWSet.")
        writers = [name for _, name, _, _, is_change in diagram.dots if is_change]
        expect(sorted(writers) == ["ana", "ana", "ben"], "Ana must add and remove milk, and Ben must add it once.")
        versions = {replica.version for replica in diagram.replicas.values()}
        expect(len(versions) == 1, "deliver all three changes to all phones.")
        removal, addition = (
            max(time for time, name, _, _, is_change in diagram.dots if is_change and name == writer)
            for writer in ("ana", "ben")
        )
        arrivals = {(sent_at, name): arrived_at for sent_at, _, arrived_at, name, _ in diagram.arrows}
        expect(
            arrivals.get((removal, "ben"), 0) > addition and arrivals.get((addition, "ana"), 0) > removal,
            "the removal and Ben's addition must be concurrent: make both before you deliver either.",
        )
        expect(set(prediction) == diagram.replicas["ana"].value, "the phones end with another list. See your drawing.")


async def one_link_cut(gets_majority: bool, gets_all_three: bool, eggs_pass_through: str) -> None:
    with verdict("Nodes pass on the changes of other nodes, so one cut link is not a partition."):
        expect_answers(gets_majority=gets_majority, gets_all_three=gets_all_three, eggs_pass_through=eggs_pass_through)
        async with (
            MemoryNetwork() as network,
            _phone(network, "ana") as ana,
            _phone(network, "ben"),
            _phone(network, "cleo") as cleo,
        ):
            await _is_confirmed(ana, "milk", 3)
            network.cut("cleo", "ana")
            for replicas, predicted in (("majority", gets_majority), (3, gets_all_three)):
                is_confirmed = await _is_confirmed(cleo, "eggs", replicas)
                expect(predicted == is_confirmed, f"with replicas={replicas!r}, the experiment ends otherwise. Try it.")
            neighbours = set(ana.peers) & set(cleo.peers)
        expect(str(eggs_pass_through).lower() in neighbours, "which phone has a link to both Cleo and Ana?")


def _phone(network: MemoryNetwork, name: str) -> Node:
    return Node.open("memory://", replica_id=name, transport=network.transport(name, address=name), peers=PEOPLE)


async def _is_confirmed(node: Node, item: str, replicas: Any) -> bool:
    try:
        await node.replicator.update("list", ORSet, lambda items: items.add(item), replicas=replicas, timeout=30)
    except QuorumTimeoutError:
        return False
    return True


# Lesson 2


def one_more_message(story: Any, first_story: Any, predicted_vector: tuple[int, int, int]) -> None:
    with verdict('A path of arrows now leads from "price 12" to "price 11", and the vectors show it.'):
        expect_answers(my_story=story, predicted_vector=predicted_vector)
        mine, first = ({label: name for label, (_, name, _) in each.changes.items()} for each in (story, first_story))
        expect(mine == first, "your story needs the same six changes as the first one, by the same writers.")
        expect(len(story.arrows) == len(first_story.arrows) + 1, "your story needs exactly one more `send`.")
        (_, _, eleven), (_, _, twelve) = story.changes["price 11"], story.changes["price 12"]
        expect(eleven.compare(twelve) is CausalOrder.AFTER, 'Ana has not seen "price 12" when she writes "price 11".')
        expect(
            isinstance(predicted_vector, tuple | list) and list(predicted_vector) == [eleven[name] for name in PEOPLE],
            '"price 11" has another vector in your story. Give three numbers, and count the change itself too.',
        )


async def resolution(resolve: Callable[..., Any], latest_events: int, stored_events: int, edit: Any) -> None:
    with verdict("The resolution has observed all other events, so it is the only latest one. It deletes nothing."):
        expect_answers(resolve_conflict=resolve, latest_events=latest_events, stored_events=stored_events)
        expect(inspect.iscoroutinefunction(resolve), "define `resolve_conflict` with `async def`.")
        async with Journal.open("memory://") as journal:
            ana, *_ = await edit(journal)
            before = await ana.sequence_number()  # reading the events would let Ana observe them
            await resolve(ana)
            records = await ana.records().run_collect()
        expect(len(records) > before, "your function has written no event. Did you `await` the call of `resolve`?")
        expect(len(records) == before + 1, "your function must write only one event.")
        written = records[-1].data.what
        expect(written == "tea, price 12", f'your function has written "{written}", not "tea, price 12".')
        latest = ConcurrentVersions(records)
        expect(not latest.is_concurrent, f"these events are still concurrent: {[each.data.what for each in latest]}.")
        expect(latest_events == len(latest), "`latest_events` is wrong. Which events has no other event observed?")
        expect(stored_events == len(records), "`stored_events` is wrong. Does `resolve` delete anything?")


# Lesson 3


def max_register(register_type: type[Any]) -> None:
    with verdict("The property test finds no story in which your replicas differ, and they keep the maximum."):
        expect_answers(MaxRegister=register_type)
        expect(isinstance(register_type, type) and issubclass(register_type, Crdt), "derive your class from `Crdt`.")
        story = _story(register_type)
        expect(story is None, f"the property test finds this story:\n{story}")
        for scores in ([], [3], [5, 3], [3, 5]):
            register = register_type("ana")
            for score in scores:
                register.write(score)
            expect(
                register.value == max(scores, default=0),
                f"your replicas agree, but after the writes {scores} they show {register.value!r}.",
            )


async def partition(register_type: type[Any], while_cut_off: dict[str, int], after_healing: int, run: Any) -> None:
    with verdict("Both sides accept writes during the partition, and they agree as soon as they have the same writes."):
        expect_answers(while_cut_off=while_cut_off, after_healing=after_healing)
        expect(register_type is not None and _story(register_type) is None, "solve exercise 1 first.")
        cut_off, healed = await run(register_type, everywhere=6, ana_writes=4, cleo_writes=9)
        expect(while_cut_off == cut_off, "during the partition, the nodes show other scores than you predicted.")
        expect({after_healing} == set(healed.values()), "after healing, the nodes show another score.")


def specification(register_type: type[Any], high_score: Callable[..., int]) -> None:
    with verdict("Your register passes, and one that agrees on a wrong score fails."):
        expect_answers(high_score=high_score)
        expect(register_type is not None and _story(register_type) is None, "solve exercise 1 first.")
        mistakes: list[str] = []

        def watched(history: History) -> int:
            """Note what the story would otherwise blame on the register."""
            scores = [call.args[0] for call in history.of("write")]
            try:
                score = high_score(history)
            except Exception as error:
                mistakes.append(f"for the scores {scores}, your specification raises {error!r}.")
                raise
            if not scores and score != 0 and not callable(score):
                mistakes.append(f"your specification gives {score!r} without any call, but a new replica shows 0.")
            return score

        story = _story(register_type, watched)
        expect(not mistakes, "".join(mistakes[:1]))
        expect(story is None, f"your specification and your register differ in this story:\n{story}")

        class Forgetful(register_type):
            value = property(lambda self: 0)

        expect(_story(Forgetful, high_score), "your specification also accepts a register that always shows 0.")


def _story(register_type: type[Any], high_score: Callable[..., int] | None = None) -> str | None:
    """Return the story in which a register fails the property test, or None if it passes."""
    try:
        check_convergence(register_type, WRITES, specification=high_score, refusals=(), seed=1)
    except Discrepancy as story:
        return str(story)
    return None


# Lesson 4


def transfer_limit(
    decide: Callable[..., Any],
    first_decide: Callable[..., Any],
    account: type,
    send_money: type,
    receive: type,
    open_account: type,
    take_back: type,
) -> None:
    rich = account(is_open=True, balance=Decimal("1000.00"))  # so that only the new rule can reject 250.00

    def outcome(function: Callable[..., Any], command: object) -> object:
        try:
            return function(command, rich)
        except Rejection:
            return "a rejection"
        except AttributeError as error:  # not every command has an amount
            return repr(error)

    with verdict("Only `decide` changes. `evolve` must still accept the larger transfers that are already stored."):
        expect_answers(decide_with_limit=decide)
        for amount in ("250.00", "200.01"):
            found = outcome(decide, send_money("car", "ada", "grace", Decimal(amount)))
            expect(found == "a rejection", f"sending {amount} of 1000.00 must raise `Rejection`, but gives {found}.")
        for command in (
            send_money("car", "ada", "grace", Decimal("200.00")),
            send_money("car", "ada", "grace", Decimal("0.99")),
            send_money("car", "ada", "ada", Decimal("5.00")),
            receive("car", "grace", Decimal("250.00")),  # money that was under way before the rule must still arrive
            take_back("car", Decimal("250.00"), Decimal("0.25")),  # or return
            open_account(Decimal("250.00")),
        ):
            found, expected = outcome(decide, command), outcome(first_decide, command)
            expect(found == expected, f"{command} must give {expected} as before, but gives {found}.")


async def refused_transfers(project: Callable[..., Any], journal: Journal, expected: dict[str, int]) -> None:
    with verdict("A new projection reads the journal from its start, so it also counts what happened before it."):
        expect_answers(refusals_by_sender=project)
        view = InMemory(Counter)
        projection = project(journal, view)
        expect(isinstance(projection, Projection), "your function must return the projection.")
        await projection.catch_up()
        expect(view.view == Counter(expected), f"your projection counts {dict(view.view)}, and not {expected}.")
