"""Erasures meet unique columns, and the copies of interrupted rebuilds."""

import asyncio
from dataclasses import dataclass
from typing import Annotated

import pytest

from calliope import Journal
from calliope.domain import Projection, SqlView
from calliope.inspection import remains_of
from calliope.personal import Personal
from tests.integration.views.shop import on_sqlite

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

MEMBER = "CREATE TABLE IF NOT EXISTS member (email TEXT UNIQUE)"


@dataclass
class Joined:
    id: str
    email: Annotated[str, Personal("id", forgotten="gone@example.org")]


def insert(record, rows):
    rows.write("INSERT INTO member VALUES (:email)", email=record.data.email)


def remedied(record, rows):
    rows.write("INSERT INTO member VALUES (:email)", email=record.data.email.removeprefix("gone@example.org") or None)


@pytest.fixture
async def club(shop, tmp_path):
    def members(handler=insert, **options):
        projection = Projection("members", journal, view, attempts=1, **options)
        projection.on(Joined)(handler)
        return projection

    opened = Journal.open(tmp_path / "club.db", keys=tmp_path / "keys.db")
    async with opened as journal, SqlView(shop.database, MEMBER) as view:
        await journal.event_stream("people", Joined).persist([Joined(n, f"{n}@example.org") for n in "123"])
        await members().catch_up()
        yield journal, members


async def test_a_unique_column_is_named_with_a_remedy_that_works(shop, club, caplog):
    journal, members = club
    await journal.forget("1", "2")
    await members().catch_up()
    report = str(await remains_of(journal, "2"))
    assert f"unique constraint: {'member_email_key' if shop.engine else 'member.email'}." in report
    assert "store NULL" in report
    assert "example.org" not in report + caplog.text
    await members(remedied).catch_up()
    assert not await remains_of(journal, "2")


@on_sqlite
async def test_a_stop_deletes_a_copy_with_personal_data(shop, club):
    reached = asyncio.Event()

    async def stall(record, rows):
        reached.set()
        await asyncio.Event().wait()

    async with club[1](handler=stall, version=2, resume_rebuilds=True).running():
        await asyncio.wait_for(reached.wait(), 60)
        assert list(shop.database.parent.glob("*-rebuild-*"))
    assert not list(shop.database.parent.glob("*-rebuild-*"))
