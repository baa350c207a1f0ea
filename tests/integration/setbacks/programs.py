"""Parts of the programs that keep running while their server goes back."""

from dataclasses import dataclass
from typing import Annotated

import anyio

from calliope.domain import Projection
from calliope.domain.sql_view import SqlView
from calliope.personal import Personal
from tests.integration.backups.shop import Bought

TABLE = "CREATE TABLE IF NOT EXISTS item (position BIGINT, name TEXT)"


def listing(journal, target, name="items", **options):
    projection = Projection(name, journal, target, **options)

    @projection.on(Bought)
    def add(record, view):
        if record.data.item == "bad":
            raise ValueError("no such item")
        if isinstance(view, list):
            view.append(record.data.item)
        else:
            view.write("INSERT INTO item VALUES (:position, :name)", position=record.position, name=record.data.item)

    return projection


async def items_of(projection, position):
    await projection.wait_for(position, timeout=60)
    if isinstance(projection.target, SqlView):
        return [row.name for row in await projection.target.fetch("SELECT name FROM item ORDER BY position")]
    return list(projection.target.view)


@dataclass
class Enrolled:
    id: str
    email: Annotated[str, Personal("id")]


async def enrol(journal, *names):
    for name in names:
        await journal.event_stream("people", Enrolled).persist(Enrolled(name, f"{name}@example.org"))


async def next_message(body):
    with anyio.fail_after(60):
        while "data:" not in (message := (await anext(body)).decode()):
            pass
    return message
