"""Writes `fact-parts-1/`: a journal on NATS with a fact in three parts, and a small one. Only for a new format."""

import asyncio
from pathlib import Path

from calliope import Journal
from tests.data.stored.write_samples import pack
from tests.helpers import nats

FACTS = {"large": bytes(range(251)) * 8_000, "small": b"whole"}


async def write(url: str) -> None:
    async with Journal.open(url) as journal:
        for name, fact in FACTS.items():
            await journal.store.remember(name, fact)


if __name__ == "__main__":
    folder = Path(__file__).with_name("fact-parts-1")
    folder.mkdir(exist_ok=True)
    with nats.own_server() as server:
        asyncio.run(write(f"{server.url}/journal"))
        server.stop()
        pack(server.data, folder / "nats.tar.gz")
