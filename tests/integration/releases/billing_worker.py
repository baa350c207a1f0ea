"""A billing system for `billing_stories.py`. It runs on any release, and works one `Shift` for each line of its input.

It answers with what its steps have begun. That ledger is outside the journal, as a payment provider's would be.
"""

import asyncio
import json
import logging
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random

from calliope import Journal
from calliope.domain import WorkflowCancelled, WorkflowRun, Workflows, current_step_id
from calliope.flow import Backoff
from replication import Node, Settings
from replication.transports.memory import MemoryNetwork

RUNS = ("plain", "march", "april")
"""The ids of the workflows. The first uses no call that 0.15.0 lacks, so that both releases can take turns with it."""

WIDTH, PARALLELISM, INVOICES_AT_ONCE = 18, 3, 2

_HAS_NEW_CALLS = hasattr(WorkflowRun, "patched")
_QUIET_SECONDS = 0.25  # it only ends a shift early in which all workflows are parked


@dataclass(frozen=True)
class Code:
    """A release of the application."""

    text: str = "Thank you"
    compares: bool = True
    has_patch: bool = False
    limit: int | None = None
    reports: bool = False


@dataclass(frozen=True)
class Shift:
    """One run of a worker.

    Attributes:
        steps: after how many begun steps it ends; None: when all workflows have ended.
        cancels: the ids to cancel, each after so many begun steps.
        home: None for a journal without a node.
        has_node: whether this process runs the nodes "a" and "b". Otherwise it opens only the home's journal.
        moves: whether "a" works while it is cut off, and "b" then takes over.
    """

    folder: str
    seed: int
    code: Code
    steps: int | None
    is_killed: bool = False
    cancels: dict[str, int] = field(default_factory=dict)
    home: str | None = None
    has_node: bool = True
    moves: bool = False
    patience_seconds: float = 90


@dataclass
class Progress:
    done: int


class Provider:
    """What the steps of one shift have done."""

    def __init__(self, shift: Shift) -> None:
        self.code, self.dice = shift.code, Random(shift.seed)
        self.ledger: list[dict] = []
        self.invoices: set[str] = set()

    async def act(self, action: str, order: str, provider: str = "") -> None:
        self.invoices |= {order} if is_invoice(order) else set()
        entry = {"action": action, "order": order, "provider": provider, "invoices": len(self.invoices)}
        self.ledger.append(entry | {"key": current_step_id()})
        try:
            await asyncio.sleep(self.dice.random() * 0.004)
        finally:
            self.invoices.discard(order)
        if self.dice.random() < 0.15:
            raise ConnectionError("the answer was lost")


current: list[Provider] = []


def is_invoice(order: str) -> bool:
    return int(order.split()[1]) % 3 == 0


async def charge(order: str, provider: str, text: str) -> None:
    await current[0].act("charge", order, provider)


async def deliver(order: str) -> None:
    await current[0].act("deliver", order)


async def refund(order: str) -> None:
    await current[0].act("refund", order)


def code_for(order: str) -> Code:
    code = current[0].code
    return code if _HAS_NEW_CALLS and not order.startswith("plain") else Code(code.text, code.compares)


async def invoice(run: WorkflowRun, order: str) -> None:
    code = code_for(order)
    provider = "new" if code.has_patch and run.patched(f"provider for {order}") else "old"
    await run.step(charge, order, provider, code.text, name=f"charge at {provider}", compare_arguments=code.compares)
    try:
        await run.step(deliver, order)
    except WorkflowCancelled:
        await run.step(refund, order)
        raise


async def billing(run: WorkflowRun) -> None:
    code, done = code_for(run.id), []

    async def bill(order: str) -> None:
        done.append(await (run.child(invoice, order) if is_invoice(order) else invoice(run, order)))
        if code.reports:
            run.report(Progress(len(done)))

    await run.gather(*[bill(f"{run.id} {n}") for n in range(WIDTH)], **({"limit": code.limit} if code.limit else {}))


def workflows_on(journal: Journal, home: str | None) -> Workflows:
    options = {"parallelism": PARALLELISM, "backoff": Backoff(0.01, 0.01), "home": home}
    limits = {"limits": {"invoice": INVOICES_AT_ONCE}} if _HAS_NEW_CALLS else {}
    return Workflows(journal, "billing", {"billing": billing, "invoice": invoice}, **options, **limits)


@asynccontextmanager
async def journals_of(shift: Shift) -> AsyncIterator[tuple[dict[str | None, Journal], MemoryNetwork | None]]:
    folder = Path(shift.folder)
    async with AsyncExitStack() as stack:
        if shift.home is None or not shift.has_node:
            yield {shift.home: await stack.enter_async_context(Journal.open(folder / f"{shift.home}.db"))}, None
            return
        network, nodes = await stack.enter_async_context(MemoryNetwork()), {}
        for name, peers in (("a", []), ("b", ["a"])):
            links = {"transport": network.transport(name, address=name), "peers": peers}
            settings = Settings(gossip_interval_seconds=0.05)
            opened = Node.open(folder / f"{name}.db", replica_id=name, settings=settings, **links)
            nodes[name] = await stack.enter_async_context(opened)
        for name in "ba":
            await nodes[name].sync(timeout=shift.patience_seconds)
        yield {name: node.journal for name, node in nodes.items()}, network


async def is_over(workflows: Workflows, shift: Shift, count: int, quiet_seconds: float) -> bool:
    if shift.steps is not None:
        return count >= shift.steps or quiet_seconds > _QUIET_SECONDS
    states = {each.state async for each in workflows.all()} if quiet_seconds > 0.05 else {"running"}
    return quiet_seconds > shift.patience_seconds or not states & {"running", "waiting", "parked"}


async def work(workflows: Workflows, shift: Shift) -> None:
    ledger, cancels, stop = current[0].ledger, dict(shift.cancels), asyncio.Event()

    async def serve() -> None:
        async with workflows.running():
            for each in RUNS:
                await workflows.start(each, billing)
            has_started.set()
            await stop.wait()

    has_started, time, first = asyncio.Event(), asyncio.get_running_loop().time, len(ledger)
    async with asyncio.TaskGroup() as tasks:
        worker = tasks.create_task(serve())
        await has_started.wait()
        count, changed_at = 0, time()
        while not await is_over(workflows, shift, count, time() - changed_at):
            for each in [each for each, after in cancels.items() if after <= count]:
                del cancels[each]
                await workflows.cancel(each)
                ledger.append({"action": "cancel", "order": each})
            await asyncio.sleep(0.002)
            if len(ledger) - first > count:
                count, changed_at = len(ledger) - first, time()
        worker.cancel() if shift.is_killed else stop.set()


async def report_of(shift: Shift) -> dict:
    current[:] = [Provider(shift)]
    async with journals_of(shift) as (journals, network):
        if shift.moves:
            network.cut("a", "b")
            await work(workflows_on(journals["a"], "a"), shift)
            for entry in current[0].ledger:
                entry["is_lost"] = True
            await workflows_on(journals["b"], "b").take_over()
        await work(workflows := workflows_on(journals[shift.home], shift.home), shift)
        statuses = [asdict(each) async for each in workflows.all()]
        progress = {each: await workflows.progress(each, Progress) for each in RUNS} if _HAS_NEW_CALLS else {}
    return {"ledger": current[0].ledger, "statuses": statuses, "done": {k: v and v.done for k, v in progress.items()}}


if __name__ == "__main__":
    logging.disable()
    with suppress(BrokenPipeError):
        for line in sys.stdin:
            given = json.loads(line)
            report = asyncio.run(report_of(Shift(**given | {"code": Code(**given["code"])})))
            print(json.dumps(report, default=str), flush=True)
