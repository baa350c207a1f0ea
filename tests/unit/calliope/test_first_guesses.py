"""Natural but wrong first calls fail with an error that names the remedy, or that the page "Errors" explains."""

from dataclasses import dataclass
from pathlib import Path

import pytest

from calliope import ConcurrentVersions, Journal
from crdts import GCounter, ORSet
from replication import Node
from replication.records import Records

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

ERRORS = Path(__file__).parents[3] / "docs/reference/errors.md"


@dataclass
class Paid:
    cents: int


class Warehouse:
    @dataclass
    class Paid:
        cents: int


def run_cell():
    """Define classes, as a notebook cell does each time it runs."""

    @dataclass
    class Order:
        pass

    @dataclass
    class Placed(Order):
        pass

    return Order, Placed


@pytest.mark.parametrize("held", [0, 1], ids=["base", "class"])
async def test_the_error_says_that_a_class_was_defined_again(memory_journal: Journal, held: int):
    earlier, later = run_cell(), run_cell()
    stream = memory_journal.event_stream("order", earlier[held])
    await stream.persist(earlier[1]())

    with pytest.raises(TypeError, match=f"the class {earlier[held].__name__} was defined again"):
        await stream.persist(later[1]())

    reply = await memory_journal.event_stream("order", later[held]).persist(later[1]())  # the remedy
    assert reply.sequence_number == 2


async def test_a_collection_says_that_a_class_was_defined_again(tmp_path: Path):
    def show_class():
        @dataclass
        class Show:
            sold: int = 0

        return Show

    earlier, later = show_class(), show_class()
    async with Node.open("memory://", replica_id="a") as node:
        async with Records.open(node, tmp_path / "index.db") as records:
            shows = await records.collection("shows", earlier)
            with pytest.raises(TypeError, match="The class was defined again"):
                await shows.insert(later())

        async with Records.open(node, tmp_path / "index.db") as records:  # the remedy
            await (await records.collection("shows", later)).insert(later())


def test_merge_says_that_two_classes_have_one_name():
    earlier, later = (type("_Visits", (GCounter,), {}) for _ in range(2))
    with pytest.raises(TypeError, match="not with a _Visits: the classes differ, as when one was defined again"):
        earlier("a").merge(later("b"))


async def test_the_error_tells_two_classes_with_one_name_apart(memory_journal: Journal):
    with pytest.raises(TypeError, match=r"holds Paid; \S+Warehouse.Paid and \S+guesses.Paid are different classes"):
        await memory_journal.event_stream("order", Paid).persist(Warehouse.Paid(1))


@pytest.mark.parametrize("collection", [list, tuple, set])
async def test_the_error_for_several_classes_names_their_union(memory_journal: Journal, collection: type):
    classes = collection([Paid, run_cell()[1]])
    for call in (
        lambda: memory_journal.event_stream("order", classes),
        lambda: memory_journal.replicated_event_stream("order", classes, replica_id="a", follows="observed"),
        lambda: memory_journal.records(event_type=classes),
    ):
        with pytest.raises(TypeError, match=r"join the classes with \|, as in A \| B"):
            call()


async def test_the_error_for_swapped_arguments_of_resolve_names_their_order(memory_journal: Journal):
    stream = memory_journal.replicated_event_stream("order", Paid, replica_id="a", follows="observed")
    latest = ConcurrentVersions.of_reply(await stream.persist(Paid(1)))

    with pytest.raises(AttributeError, match=r"as in resolve\(stream, event\), but .* has the type Paid"):
        await latest.resolve(Paid(2), stream)

    assert await stream.sequence_number() == 1


@pytest.mark.parametrize(
    ("guess", "words"),
    [
        (lambda: GCounter.increment(5), "'int' object has no attribute '_clock'"),
        (lambda: ORSet.add("milk"), "missing 1 required positional argument"),
    ],
)
def test_the_manual_explains_the_error_of_a_method_that_is_called_on_its_class(guess, words: str):
    with pytest.raises((AttributeError, TypeError), match=words) as failure:
        guess()

    (row,) = [line for line in ERRORS.read_text(encoding="utf-8").splitlines() if words in line]
    assert row.startswith(f"| `{failure.typename}`")
    assert "pass a function: `lambda" in row
