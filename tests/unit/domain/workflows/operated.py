"""A journal with workflows in each state that an operator meets."""

from calliope import Journal
from calliope.domain import WorkflowRun, Workflows
from tests.unit.domain.workflows.shops import Packed, do, order, reaches, shop_on, single

HOSTILE = "<b>x</b>\x1b]0;x\x07"
"""Text from outside, with markup and control characters."""

rates: dict[str, int] = {}


async def rate_of(item: str) -> int:
    if item not in rates:
        raise ValueError(f"no rate for {item}")
    return rates[item]


async def priced(run: WorkflowRun, item: str) -> int:
    await run.step(do, item)
    return await run.step(rate_of, item)


def workflows_on(journal: Journal, home: str | None = None) -> Workflows:
    return shop_on(journal, priced, attempts=1, home=home)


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
