"""A club whose members have personal data, with its view in SQLite or PostgreSQL."""

import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any

from sqlalchemy.ext.asyncio import AsyncEngine

from calliope import Backoff, Journal
from calliope.domain import Projection
from calliope.domain.projections.erasures.reports import ErasureReport, erasure_report
from calliope.domain.sql_view import SqlView
from calliope.personal import Personal
from tests.helpers.waiting import until
from tests.integration.domain.view_engines import engine_in_new_schema

MEMBERS = "CREATE TABLE IF NOT EXISTS member (id TEXT PRIMARY KEY, email TEXT)"
JOIN = "INSERT INTO member (id, email) VALUES (:member, :email) ON CONFLICT (id) DO UPDATE SET email = :email"

_SEARCH = (
    "import pathlib, sys;"
    "sys.exit(any(sys.argv[2].encode() in each.read_bytes() for each in pathlib.Path(sys.argv[1]).glob('view*')))"
)


@dataclass
class Joined:
    member: str
    email: Annotated[str, Personal("member")]


@dataclass
class Club:
    folder: Path
    journal: Journal
    database: Path | AsyncEngine

    def view(self, *definitions: Any) -> SqlView:
        return SqlView(self.database, *(definitions or [MEMBERS]))

    def members(self, view: Any, insert: str = JOIN, *, handled: list[str] | None = None, **settings: Any) -> Any:
        projection = Projection("members", self.journal, view, attempts=1, backoff=Backoff(0, 0), **settings)

        @projection.on(Joined)
        def joined(record: Any, rows: Any) -> None:
            if handled is not None:
                handled.append(record.data.member)
            rows.write(insert, **vars(record.data))

        return projection

    async def join(self, *names: str) -> int:
        events = [Joined(name, f"{name}@example.org") for name in names]
        return (await self.journal.event_stream("people", Joined).persist(events)).position

    async def report(self) -> ErasureReport | None:
        return await erasure_report(self.journal, "members")

    async def reported(self, erasures: int) -> None:
        async def is_done() -> bool:
            return await self.report() == ErasureReport(erasures)

        await until(is_done)

    def files_have(self, text: str) -> bool:
        """Search in another process, because closing a file would release the locks of SQLite."""
        return subprocess.run([sys.executable, "-c", _SEARCH, self.folder, text], check=False).returncode == 1


@asynccontextmanager
async def opened_club(folder: Path, postgres_url: str | None) -> AsyncIterator[Club]:
    async with Journal.open(folder / "club.db", keys=folder / "keys.db") as journal:
        if postgres_url is None:
            yield Club(folder, journal, folder / "view.db")
            return
        async with engine_in_new_schema(postgres_url) as engine:
            yield Club(folder, journal, engine)


def deleting(projection: Any) -> Any:
    projection.on_forgotten(lambda member, rows: rows.write("DELETE FROM member WHERE id = :id", id=member))
    return projection


async def emails(view: SqlView) -> dict[str, str]:
    return {row.id: row.email.removesuffix("@example.org") for row in await view.fetch("SELECT id, email FROM member")}
