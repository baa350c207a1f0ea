"""Steps, signals and workflows that the tests share."""

from dataclasses import dataclass
from datetime import timedelta

from calliope import event
from calliope.domain import Rejection, WorkflowCancelled, WorkflowRun, Workflows
from calliope.flow import Backoff
from tests.helpers import nats, postgres
from tests.helpers.waiting import until

effects: list[str] = []
"""What the steps have done."""

held: set[str] = set()
"""The steps that do not return yet."""

QUICKLY = Backoff(first_seconds=0.001, longest_seconds=0.001)
HOUR = timedelta(hours=1)


@event("workflows.packed")
@dataclass
class Packed:
    by: str = ""


@dataclass
class Vote:
    choice: int


@dataclass
class Progress:
    done: int


class SoldOut(Rejection):
    pass


async def do(what: str) -> str:
    effects.append(what)
    await until(lambda: what not in held)
    if what.startswith("sold out"):
        raise SoldOut(what)
    return f"{what} done"


async def order(run: WorkflowRun, item: str) -> str:
    receipt = await run.step(do, f"charge {item}")
    try:
        packed = await run.receive(Packed)
    except WorkflowCancelled:
        await run.step(do, f"refund {item}")
        raise
    await run.step(do, f"ship {item}")
    return f"{receipt}, packed by {packed.by}"


async def single(run: WorkflowRun, what: str) -> str:
    return await run.step(do, what)


async def family(run: WorkflowRun, items: list[str]) -> list[str]:
    return list(await run.gather(*[run.child(order, each) for each in items]))


async def billing(run: WorkflowRun, items: list[str]) -> None:
    done = []

    async def bill(item: str) -> None:
        done.append(await run.child(single, item, id=f"{run.id} {item}"))
        run.report(Progress(len(done)))

    if run.patched("by children"):
        await run.gather(*map(bill, items), limit=1)


def shop_on(journal, *more, **options) -> Workflows:
    functions = {each.__name__: each for each in (order, single, family, *more)}
    return Workflows(journal, "shop", functions, **{"backoff": QUICKLY, **options})


def timed_by(clock) -> dict:
    return {"clock": clock, "wall_clock": lambda: round(clock.now() * 1e6)}


async def reaches(workflows, workflow_id, state):
    async def has_reached():
        return (await workflows.status(workflow_id)).state == state

    await until(has_reached)
    return await workflows.status(workflow_id)


def new_url(request, folder):
    """Return the place of a new journal on the store that is the parameter of a fixture."""
    if request.param == "postgres":
        return postgres.url_of_schema(request.getfixturevalue("postgres_url"), postgres.new_schema())
    if request.param == "nats":
        return nats.url_of_journal(request.getfixturevalue("nats_url"), nats.new_journal())
    return "memory://" if request.param == "memory" else folder / "journal.db"
