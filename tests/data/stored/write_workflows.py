"""Writes `workflows-1.tar.gz`: a journal and its keys, with each kind of event and outcome of workflows."""

import asyncio
import tarfile
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from pathlib import Path
from tempfile import TemporaryDirectory

from calliope import Journal, event
from calliope.domain import Rejection, StepFailedError, WorkflowRun, Workflows

RESULT = ["3.00", "sold out", "failed", "3.00", "ada", "grace"]

_calls: list[str] = []
_broken: set[str] = set()


@event("sample.basket")
@dataclass
class Basket:
    items: dict[str, int]
    note: str = ""


@event("sample.approved")
@dataclass
class Approved:
    by: str


async def price(basket: Basket) -> Decimal:
    _calls.append("price")
    if basket.note in _broken:
        raise KeyError("rate")
    return Decimal("1.50") * sum(basket.items.values())


async def refuse(is_answer: bool) -> None:
    raise Rejection("sold out") if is_answer else KeyError("broken")


async def quote(run: WorkflowRun, basket: Basket) -> Decimal:
    return await run.step(price, basket)


async def order(run: WorkflowRun, basket: Basket) -> list[str]:
    seen = [str(await run.step(price, basket))]
    for is_answer in (True, False):
        try:
            await run.step(refuse, is_answer, attempts=1)
        except (Rejection, StepFailedError) as error:
            seen.append(str(error) if is_answer else "failed")
    await run.sleep(timedelta(0))
    seen.append(str(await run.child(quote, basket)))
    return [*seen, *[(await run.receive(Approved)).by for _ in range(2)]]


def shop_on(journal: Journal) -> Workflows:
    return Workflows(journal, "shop", {"order": order, "quote": quote}, attempts=1)


def take_calls() -> list[str]:
    calls, _calls[:] = list(_calls), []
    return calls


async def write(folder: Path) -> None:
    _broken.add("parked")
    async with Journal.open(folder / "shop.db", keys=folder / "keys.db") as journal, shop_on(journal).running():
        shop = shop_on(journal)
        for name in ("cancelled", "parked", "personal", "waiting"):
            await shop.start(name, order, Basket({"lamp": 2}, name), person="ada" if name == "personal" else None)
            await shop.signal(name, Approved("ada"))
        await asyncio.sleep(2)
        await shop.cancel("cancelled")
        await asyncio.sleep(1)


if __name__ == "__main__":
    with TemporaryDirectory() as folder, tarfile.open(Path(__file__).with_name("workflows-1.tar.gz"), "w:gz") as packed:
        asyncio.run(write(Path(folder)))
        for name in ("shop.db", "keys.db"):
            packed.add(Path(folder, name), name)
