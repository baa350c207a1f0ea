"""Random releases, rollbacks, kills, stops and cancellations of one workflow, on the pure core.

A story is cheap, and knows exactly which steps have begun. `tests/integration/releases/billing_stories.py` has real
workers, the last release, restores and homes.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from calliope.domain import WorkflowCancelled, WorkflowRun
from calliope.domain.workflows.core.retries import Failure
from calliope.domain.workflows.events import Ended, Released, Requested, Resolved
from calliope.domain.workflows.values.stored import unpacked
from tests.unit.domain.workflows.desks import Desk, unclosed
from tests.unit.domain.workflows.shops import Packed, do

WIDTH, STEPS_AT_ONCE, WILD_SHIFTS, SHIFTS_MAX = 9, 4, 12, 30
LOST = Failure("outage", "the answer was lost")


@dataclass
class Code:
    """A release. Its patch is "absent", "new", "buggy" or "retired"."""

    patch: str = "new"
    limit: int | None = None
    compares: bool = True


@dataclass
class Paid:
    order: str


code = Code()


async def pay(run: WorkflowRun, order: str, name: str) -> str:
    is_new = code.patch != "absent" and run.patched(name, retired=code.patch == "retired")
    if is_new and code.patch == "buggy" and order == "loop1":
        raise KeyError(order)
    provider = "new" if is_new else "old"
    receipt = await run.step(do, f"charge {order} {provider}", name=provider)
    run.report(Paid(order))
    try:
        await run.step(do, f"deliver {order} -", compare_arguments=code.compares)
    except WorkflowCancelled:
        await run.step(do, f"refund {order} -", name="refund")
        raise
    return receipt.split()[1]


async def branch(run: WorkflowRun, number: int) -> str:
    # Without comparing, this call equals `deliver` of any other branch, so their ids depend on the limit.
    reserved = await run.step(do, f"reserve {number} -", compare_arguments=code.compares)
    if number % 4 == 0:
        await run.race(*[run.step(do, f"quote {number}{each} -", name="quote") for each in "xy"])
    return reserved.split()[1] + await pay(run, str(number), f"branch {number % 3}")


async def billing(run: WorkflowRun) -> list[str]:
    await pay(run, "first", "outer")
    for number in range(2):
        await run.receive(Packed)
        await pay(run, f"loop{number}", f"loop {number}")
    receipts = await run.gather(*[branch(run, number) for number in range(WIDTH)], limit=code.limit)
    await pay(run, "last", "outer")
    return list(receipts)


class Story:
    """One workflow under a row of workers."""

    def __init__(self, seed: int) -> None:
        self._dice = Random(seed)
        self._ids: dict[str, set[str]] = defaultdict(set)  # by effect
        self._open_branches: set[str] = set()
        self._is_cancelled = False
        self._faults: list[str] = []

    def faults(self) -> list[str]:
        """Tell the story, and return what has gone wrong."""
        dice, stream = self._dice, None
        code.compares, cancel_chance = dice.random() < 0.5, dice.choice([0, 0.03])
        for shift in range(SHIFTS_MAX):
            code.patch = dice.choice(["absent", "new", "new", "buggy", "retired"]) if shift < WILD_SHIFTS else "new"
            code.limit = dice.choice([1, 2, 3, 6, None])
            at = Desk(billing, stream=stream, worker=f"worker {shift}", steps_max=STEPS_AT_ONCE, now=shift * 10**12)
            self._note(at)
            for _ in range(dice.randrange(8) if shift < WILD_SHIFTS else 200):
                if isinstance(at.leaving, Ended) or at.planner.has_failed:
                    break
                if dice.random() < cancel_chance:
                    self._is_cancelled = True
                    at.add(Requested("cancel"))
                else:
                    self._advance(at)
                self._note(at)
            stream = at.stream
            unclosed.pop().close()
            if isinstance(at.leaving, Ended):
                return [*self._faults, *self._judged(at)]
        return [f"it has not ended: {at.leaving}"]

    def _advance(self, at: Desk) -> None:
        dice = self._dice
        if at.interrupted:
            at.finish(at.interrupted[0], None)
        elif at.running:
            key, is_lost = dice.choice(sorted(at.running)), dice.random() < 0.15
            if key.startswith("deliver") and not is_lost:
                self._open_branches.discard(key.split()[1])
            at.finish(key, LOST if is_lost else "", is_stopping=dice.random() < 0.05)
        elif isinstance(at.leaving, Released) and at.leaving.due is not None:
            at.now = max(at.now, at.leaving.due)
            at.plan()
        else:
            at.signal(Packed())

    def _note(self, at: Desk) -> None:
        for key, call in at.running.items():
            action, order, _ = key.split()
            if key not in self._ids and self._is_cancelled and action != "refund":
                self._faults.append(f"{key} began after the cancellation")
            if key not in self._ids and action == "reserve":
                self._open_branches.add(order)
                if len(self._open_branches) > (self._highest_limit(at) or WIDTH):
                    self._faults.append(f"{key} began beyond the limit")
            self._ids[key].add(call.id)

    def _highest_limit(self, at: Desk) -> int:
        """A lower limit does not stop a branch that a higher one has let begin."""
        marks = [each.name.split() for each, _ in at.stream if isinstance(each, Resolved) and not each.call]
        return max([int(mark[2]) for mark in marks if mark[0] == "limit"], default=0)

    def _judged(self, at: Desk) -> Iterator[str]:
        effects = [key.split() for key in self._ids]
        charges = Counter([order for action, order, _ in effects if action == "charge"])
        settled = {order for action, order, _ in effects if action in ("deliver", "refund")}
        yield from [f"{key} had two ids" for key, ids in self._ids.items() if len(ids) > 1]
        yield from [f"{order} was charged at both providers" for order, count in charges.items() if count > 1]
        if len(set().union(*self._ids.values())) < len(self._ids):
            yield "two effects had one id"
        if charges.keys() - settled and "may have had its effect" not in at.leaving.error:
            yield f"{charges.keys() - settled} were abandoned"
        if at.leaving.state != "cancelled":
            reports = [each for each, _ in at.stream if isinstance(each, Resolved) and each.name.startswith("report")]
            if Counter([unpacked(each.data)[2]["order"] for each in reports]) != charges:
                yield "the reports are wrong"
            if at.result() != [str(number) * 2 for number in range(WIDTH)]:
                yield f"the result is {at.result()}"
