"""Runs with any release: `nats_writer.py URL STORY`. It prints the class of its error, or "done"."""

import asyncio
import sys

from calliope import Journal
from crdts import VersionVector
from tests.integration.nats.growing import LIMIT, Sold, content, sales

MIB = 1024 * 1024
LARGE_AND_SMALL = [Sold(content(780_000)), Sold()]
REPEATING = [Sold(bytes([number])) for number in range(8)]
TILLS = [f"{number:02}".ljust(100, "x") for number in range(24)]


async def large_fact(journal: Journal) -> None:
    await journal.store.remember("fact", content(MIB + 1))


async def large_event(journal: Journal) -> None:
    till = sales(journal, "till")
    till.observe(VersionVector({f"{number:037}": 1 for number in range(5_500)}))
    await till.persist(LARGE_AND_SMALL)


async def repeated_metadata(journal: Journal) -> None:
    await sales(journal, "till").persist(REPEATING, metadata={"note": "x" * (LIMIT // 3)})


async def many_writers(journal: Journal) -> None:
    for till in TILLS:
        await sales(journal, till, "journal").persist(Sold())


async def nothing(_journal: Journal) -> None:
    """Only open the journal."""


async def main(url: str, story: str) -> str:
    try:
        async with Journal.open(url) as journal:
            await globals()[story](journal)
    except Exception as error:
        return type(error).__name__
    return "done"


if __name__ == "__main__":
    print(asyncio.run(main(*sys.argv[1:])))
