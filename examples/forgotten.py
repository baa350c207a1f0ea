"""A shop forgets a customer: her data disappear from the journal and its backups, her orders stay.

    python -m examples.forgotten

The journal, its keys and a backup are files in a temporary folder. The program searches them for her address.
"""

import shutil
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

import anyio

from calliope import Journal
from calliope.personal import Personal


@dataclass
class Registered:
    customer_id: str
    name: Annotated[str, Personal("customer_id", forgotten="(forgotten)")]
    address: Annotated[str, Personal("customer_id", forgotten="(forgotten)")]


@dataclass
class Ordered:
    customer_id: str
    amount: int


ADA = Registered("customer-17", "Ada", "St James's Square, London")
GRACE = Registered("customer-18", "Grace", "Arlington, Virginia")


async def show(title: str, shop: Path, keys: Path) -> None:
    async with Journal.open(shop, keys=keys) as journal:
        print(f"{title}:")
        async for event in journal.event_stream("shop", Registered | Ordered).query():
            print(f"  {event}")


async def main(folder: Path) -> None:
    shop, keys, backup = folder / "shop.db", folder / "keys.db", folder / "backup.db"
    async with Journal.open(shop, keys=keys) as journal:
        await journal.event_stream("shop", Registered | Ordered).persist([ADA, Ordered("customer-17", 30), GRACE])
    shutil.copy(shop, backup)  # without the keys

    await show("Before", shop, keys)
    async with Journal.open(shop, keys=keys) as journal:
        await journal.forget("customer-17")
    await show("After", shop, keys)
    await show("The backup, made before", backup, keys)


def search(folder: Path) -> None:
    found = [path.name for path in folder.iterdir() if ADA.address.encode() in path.read_bytes()]
    print(f"Files that contain the address: {found or 'none'}")


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        anyio.run(main, Path(temporary))
        search(Path(temporary))
