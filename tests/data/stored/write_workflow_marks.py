"""Writes `workflow-marks-1.tar.gz`: a journal and its keys, with what workflows store since 0.16.0.

It has notes of begun work, tags, marks of patches and limits, reports, children with an id and a person, personal
fields, a keyword-only argument, and the slots of a rejection. The worker was stopped while the steps of Grace and Alan
were under way.
"""

import asyncio
import tarfile
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

from calliope import Journal, event
from calliope.domain import Rejection, WorkflowRun, Workflows, current_step_id
from calliope.personal import Personal

PEOPLE = ["ada", "grace", "alan", "edsger"]

calls: list[tuple[str, str]] = []
"""The people whose steps have begun, each with the id of the step."""

_hanging: set[str] = set()


@event("sample.customer")
@dataclass
class Customer:
    id: str
    email: Annotated[str, Personal("id")]


@event("sample.billed")
@dataclass
class Billed:
    count: int


class OverLimit(Rejection):
    __slots__ = ("code",)


async def load(person: str) -> Customer:
    return Customer(person, f"{person}@example.org")


async def charge(customer: Customer) -> None:
    calls.append((customer.id, current_step_id()))
    if customer.id in _hanging:
        await asyncio.Event().wait()
    (error := OverLimit("no")).code = len(customer.email)
    raise error


async def invoice(run: WorkflowRun, person: str, *, month: int) -> None:
    assert month == 3
    await run.step(charge, await run.step(load, person))


def billing_with(limit: int):
    async def billing(run: WorkflowRun) -> list[int]:
        codes = []

        async def bill(person: str) -> None:
            try:
                await run.child(partial(invoice, month=3), person, id=f"run {person}", person=person)
            except OverLimit as refusal:
                codes.append(refusal.code)
            run.report(Billed(len(codes)))

        if run.patched("by children") and run.patched("with ids", retired=True):
            await run.gather(*map(bill, PEOPLE), limit=limit)
        return sorted(codes)

    return billing


def shop_on(journal: Journal, limit: int = 1) -> Workflows:
    return Workflows(journal, "shop", {"billing": billing_with(limit), "invoice": invoice}, stop_seconds=0.1)


async def write(folder: Path) -> None:
    _hanging.update(["grace", "alan"])
    async with Journal.open(folder / "shop.db", keys=folder / "keys.db") as journal:
        await shop_on(journal).start("run", "billing", person="accountant")
        for limit in (1, 2):
            async with (shop := shop_on(journal, limit)).running():
                await shop.signal("run", Billed(0))  # the worker loads it, and stores its limit
                await asyncio.sleep(3)
    (folder / "step-ids.txt").write_text("".join(f"{person} {key}\n" for person, key in dict(calls).items()))


if __name__ == "__main__":
    target = Path(__file__).with_name("workflow-marks-1.tar.gz")
    with TemporaryDirectory() as folder, tarfile.open(target, "w:gz") as packed:
        asyncio.run(write(Path(folder)))
        for name in ("shop.db", "keys.db", "step-ids.txt"):
            packed.add(Path(folder, name), name)
