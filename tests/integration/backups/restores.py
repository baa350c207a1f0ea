"""Restores, and the views and members that have to survive them."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from calliope import Journal
from calliope.copying import restore
from calliope.domain import InMemory, Projection
from calliope.domain.sql_view import SqlView
from calliope.inspection import remains_of
from calliope.personal import Personal
from calliope.stores.restoring import RESTORED_ID
from tests.integration.backups.shop import Bought


async def items_in(view: InMemory[list[str]], journal: Journal) -> list[str]:
    projection = Projection("items", journal, view)
    projection.on(Bought)(lambda record, items: items.append(record.data.item))
    await projection.catch_up()
    return view.view


SAMPLE = json.loads((Path(__file__).parents[2] / "data/stored/restores-1.json").read_text())


async def restore_unnoted(backup: Path, url: str) -> None:
    await restore(backup, url)
    async with Journal.open(url) as journal:
        await journal.store.delete_snapshots(RESTORED_ID, keep=0)


@dataclass
class SignedUpLate:
    member_id: str
    email: Annotated[str, Personal("member_id")]


async def sign_up(journal: Journal) -> None:
    await journal.event_stream("people", SignedUpLate).persist(SignedUpLate("17", "ada@example.org"))


async def project(journal: Journal, path: Path) -> None:
    async with SqlView(path, "CREATE TABLE IF NOT EXISTS member (email TEXT)") as view:
        members = Projection("members", journal, view)
        members.on(SignedUpLate)(lambda record, rows: rows.write("INSERT INTO member VALUES (:e)", e=record.data.email))
        await members.catch_up()


async def views_left(journal: Journal) -> list[str]:
    return [each.name for each in (await remains_of(journal, "17")).views]


def shared(journal):
    return journal.replicated_event_stream("shared", Bought, replica_id="oslo", follows="journal")
