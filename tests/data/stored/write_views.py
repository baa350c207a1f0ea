"""Write views with the code of a release: `python write_views.py views-0.2.4`. Run it only for a new format.

Two projections share `shared.db` through one `SqlView` where the release allows that. If the release can forget people,
`members.db` reflects the first of two erasures.
"""

import asyncio
import inspect
import sys
import tarfile
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

from calliope import Journal
from calliope.domain import Projection
from calliope.domain.sql_view import SqlView

SALES = "CREATE TABLE IF NOT EXISTS sales (cents INTEGER)"
REFUNDS = "CREATE TABLE IF NOT EXISTS refunds (cents INTEGER)"
MEMBERS = "CREATE TABLE IF NOT EXISTS member (id TEXT PRIMARY KEY, email TEXT)"

HAS_VERSIONS = "version" in inspect.signature(Projection).parameters


@dataclass
class Sold:
    cents: int


async def write_sales(folder: Path, journal: Journal) -> None:
    await journal.event_stream("till", Sold).persist([Sold(300), Sold(120)])
    for name, table in (("sales", SALES), ("refunds", REFUNDS)):
        async with SqlView(folder / "shared.db", *([table] if HAS_VERSIONS else [SALES, REFUNDS])) as view:
            projection = Projection(name, journal, view, **({"version": 2} if HAS_VERSIONS else {}))
            insert = f"INSERT INTO {name} VALUES (:cents)"
            projection.on(Sold)(lambda record, rows, insert=insert: rows.write(insert, cents=record.data.cents))
            await projection.catch_up()


async def write_members(folder: Path, journal: Journal) -> None:
    from calliope.personal import Personal

    @dataclass
    class Joined:
        member: str
        email: Annotated[str, Personal("member")]

    await journal.event_stream("people", Joined).persist([Joined(name, f"{name}@example.org") for name in "abc"])
    await journal.forget("a")
    async with SqlView(folder / "members.db", MEMBERS) as view:
        members = Projection("members", journal, view)
        insert = "INSERT INTO member VALUES (:member, :email)"
        members.on(Joined)(lambda record, rows: rows.write(insert, **vars(record.data)))
        await members.catch_up()
    await journal.forget("b")


async def write(folder: Path) -> None:
    keys = {"keys": folder / "keys.db"} if hasattr(Journal, "forget") else {}
    async with Journal.open(folder / "shop.db", **keys) as journal:
        await write_sales(folder, journal)
        if keys:
            await write_members(folder, journal)


if __name__ == "__main__":
    with TemporaryDirectory() as name, tarfile.open(Path(__file__).with_name(f"{sys.argv[1]}.tar.gz"), "w:gz") as tar:
        asyncio.run(write(Path(name)))
        for path in sorted(Path(name).glob("*.db")):
            tar.add(path, path.name)
