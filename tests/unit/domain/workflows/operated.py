"""A journal with workflows in each state that an operator meets."""

from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from calliope import Journal
from calliope.domain import WorkflowRun, Workflows
from calliope.flow import Backoff
from tests.helpers.waiting import until
from tests.unit.domain.workflows.shops import HOUR, Packed, SoldOut, do, held, order, reaches, shop_on, single

HOSTILE = "<b>x</b>\x1b]0;x\x07"
"""Text from outside, with markup and control characters."""

LONG = "word " * 115 + "FINIS"

rates: dict[str, int] = {}


async def rate_of(item: str) -> int:
    await until(lambda: f"rate of {item}" not in held)
    if item not in rates:
        raise ValueError(f"no rate for {item}")
    return rates[item]


async def priced(run: WorkflowRun, item: str) -> int:
    await run.step(do, item)
    return await run.step(rate_of, item)


@dataclass
class Progress:
    note: str


async def mixed(run: WorkflowRun) -> None:
    """Have one child that succeeds, one that fails, one that is parked, and one that waits."""
    run.report(Progress("earlier"))
    await run.step(do, "prepare")
    run.report(Progress(HOSTILE))
    await run.gather(
        run.child(single, "lamp", id="quick"),
        run.child(single, "sold out desk", id="refused"),
        run.child(priced, "chair", id="broken"),
        run.child(order, "sofa", id="patient"),
    )


async def wordy(run: WorkflowRun) -> None:
    await run.step(do, LONG)
    with suppress(SoldOut):
        await run.step(do, f"sold out {HOSTILE}")
    await run.sleep(HOUR)


async def stubborn(run: WorkflowRun) -> int:
    return await run.step(rate_of, "gold", attempts=99, backoff=Backoff(3600, 3600))


def workflows_on(journal: Journal, home: str | None = None, **options: Any) -> Workflows:
    return shop_on(journal, priced, mixed, wordy, stubborn, attempts=1, home=home, **options)


async def park(shop: Workflows, *ids: str) -> None:
    """Park a workflow for each id, in this order. `rates[id] = 1` mends it. A worker must run."""
    rates.clear()
    for each in ids:
        await shop.start(each, priced, each)
        await reaches(shop, each, "parked")


async def start_family(shop: Workflows, person: str | None = None) -> None:
    """Start `mixed` as "family", and wait until it and its children rest. A worker must run."""
    rates.clear()
    await shop.start("family", mixed, person=person)

    async def rests() -> bool:
        states = {each.id: each.state async for each in shop.all(parent="family")}
        is_settled = states == {"quick": "succeeded", "refused": "failed", "broken": "parked", "patient": "waiting"}
        return is_settled and set((await shop.status("family")).waits_for) == {"child broken", "child patient"}

    await until(rests)


async def fill(shop: Workflows) -> None:
    """Let "done" succeed, "order:1" wait, and "stuck" be parked. A worker must run."""
    rates.clear()
    await shop.execute("done", single, "lamp")
    await shop.start("order:1", order, "desk")
    await shop.start("stuck", priced, HOSTILE)
    await reaches(shop, "order:1", "waiting")
    await reaches(shop, "stuck", "parked")


async def changed_order(run: WorkflowRun, item: str) -> str:
    await run.step(rate_of, item)
    return (await run.receive(Packed)).by


def changed_workflows_on(journal: Journal) -> Workflows:
    return Workflows(journal, "shop", {"order": changed_order})
