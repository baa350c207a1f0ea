"""A view that replays single streams equals a rebuilt one, whatever is written, killed, forgotten and archived."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random
from typing import Annotated, Any

import anyio
import pytest
from sqlalchemy import make_url
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal, RecordedEvent, event
from calliope.domain import (
    AtLeastOnce,
    Decider,
    InMemory,
    JournalOffsets,
    Projection,
    ProjectionOrderError,
    Repository,
    first_stands,
)
from calliope.domain.sql_view import SqlView
from calliope.personal import Personal
from replication import Node
from tests.helpers.postgres import new_schema
from tests.unit.calliope.replicas import send

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

TABLE = "CREATE TABLE IF NOT EXISTS note (stream TEXT, place INTEGER, person TEXT, words TEXT)"
INSERT = "INSERT INTO note SELECT :stream, coalesce(max(place), 0) + 1, :person, :words FROM note"
STREAMS = ("note-1", "note-2", "note-3", "other")
SELECTIONS: list[dict[str, Any]] = [{}, {"prefix": "note-"}, {"tags": "urgent"}]

Notes = dict[str, list[tuple[str, str]]]


@event("replayed-views-noted")
@dataclass(frozen=True)
class Noted:
    person: str
    number: int
    words: Annotated[str, Personal("person")]


@event("replayed-views-seen")
@dataclass(frozen=True)
class Seen:
    """It has no handler."""


NOTHING: Decider[None, Any, Any] = Decider(None, lambda command, _: command, lambda state, _: state)


class Listing:
    """A view with the notes of each stream, in the order in which they were handled.

    Attributes:
        calls_left: a handler ends the worker when this is used up.
        call_count: the number of events that were handled.
        replay_count: the number of replays that have begun.
    """

    def __init__(self, target: Any, settings: dict[str, Any], *, is_judged: bool, forgets: bool) -> None:
        self._target, self._settings, self._is_judged, self._forgets = target, settings, is_judged, forgets
        self._is_sql = isinstance(target, SqlView)
        self._worker = anyio.CancelScope()
        self.calls_left = -1
        self.call_count = self.replay_count = 0

    async def catch_up(self, journal: Journal, *, replays: bool = True) -> None:
        """Start a new worker, which knows only what the view has stored."""
        judge = Repository(journal, NOTHING, Noted | Seen, replica_id="judge", conflict_policy=first_stands)
        name = "replayed" if replays else "rebuilt"
        projection = Projection(
            name, journal, self._target, accepted_by=judge if self._is_judged else (), **self._settings
        )
        projection.on(Noted)(self._noted)
        if replays:
            projection.on_replay(self._clear)
        if self._forgets:
            projection.on_forgotten(self._forgotten)
        with anyio.CancelScope() as self._worker:
            await (projection.catch_up() if replays else projection.rebuild())

    async def notes(self) -> Notes:
        if not self._is_sql:
            return {stream_id: notes for stream_id, notes in self._target.view.items() if notes}
        found: Notes = {}
        for row in await self._target.fetch("SELECT * FROM note ORDER BY place"):
            found.setdefault(row.stream, []).append((row.person, row.words))
        return found

    async def _noted(self, record: RecordedEvent[Noted], view: Any) -> None:
        self.call_count += 1
        self.calls_left -= 1
        if self.calls_left == 0:
            self._worker.cancel()
            await anyio.sleep_forever()
        person, words = record.data.person, f"{record.data.number} {record.data.words}"
        if self._is_sql:
            view.write(INSERT, stream=record.stream_id, person=person, words=words)
        else:
            view.setdefault(record.stream_id, []).append((person, words))

    def _clear(self, stream_id: str, view: Any) -> None:
        self.replay_count += 1
        if self._is_sql:
            view.write("DELETE FROM note WHERE stream = :stream", stream=stream_id)
        else:
            view.pop(stream_id, None)

    def _forgotten(self, person: str, view: Any) -> None:
        if self._is_sql:
            view.write("DELETE FROM note WHERE person = :person", person=person)
        else:
            view.update({stream_id: [each for each in notes if each[0] != person] for stream_id, notes in view.items()})


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[Node]:
    files = {"archive": str(tmp_path / "old.db"), "keys": str(tmp_path / "keys.db")}
    async with Node.open(str(tmp_path / "node.db"), replica_id="office", **files) as opened:
        yield opened


async def compare(node: Node, folder: Path, target: Any, seed: int, **settings: Any) -> None:
    """Write a random history, and compare the view with a rebuilt one after each visit of a worker."""
    random, numbers, journal = Random(seed), count(), node.journal
    is_rebuildable = not isinstance(target, AtLeastOnce)
    selection = SELECTIONS[seed % 3]
    kinds = {"is_judged": seed % 2 == 1 and "tags" not in selection, "forgets": seed % 4 < 2}
    listing = Listing(target, selection | settings | {"batch": random.choice([1, 3, 512])}, **kinds)
    people = ["ada", "grace"]
    handles = [
        journal.replicated_event_stream(stream_id, Noted | Seen, replica_id=writer, follows="observed")
        for stream_id in STREAMS
        for writer in ("ana", "ben", "cem")
    ]
    async with AsyncExitStack() as stack:
        without_archive = await stack.enter_async_context(Journal.open(folder / "node.db", keys=folder / "keys.db"))
        for visit in range(10):
            for handle in random.choices(handles, k=random.randint(3, 8)):
                if random.random() < 0.4:
                    await handle.query().run_drain()
                notes = [Noted(random.choice(people), next(numbers), "hello") for _ in range(random.randint(1, 2))]
                await handle.persist(notes if random.random() < 0.8 else Seen(), tags=random.choice([(), "urgent"]))
            lacks_archive = is_rebuildable and visit < 7
            if is_rebuildable and visit > 3 and random.random() < 0.3:
                lacks_archive &= kinds["forgets"]  # otherwise the erasure itself needs a rebuild, and so the archive
                await journal.forget(people.pop(0))
                people.append(f"person-{visit}")
            while random.random() < 0.5:
                listing.calls_left = random.randint(1, 6)
                await listing.catch_up(journal)
            listing.calls_left = -1
            try:
                await listing.catch_up(without_archive if lacks_archive else journal)
            except ProjectionOrderError as error:
                assert "were archived" in str(error)  # noqa: PT017 - it need not be raised
                await listing.catch_up(journal)
            rebuilt = Listing(InMemory(dict), selection, **kinds)
            await rebuilt.catch_up(journal, replays=False)
            assert await listing.notes() == await rebuilt.notes()
            if visit in (2, 5):
                await node.wait_until_held("all")
                assert (await journal.archive(stream_id=random.choice(STREAMS[:2]))).events or visit == 2
    assert listing.replay_count


async def test_a_view_that_skips_removed_events_is_rebuilt_from_the_others(node: Node, tmp_path: Path) -> None:
    ana, ben = (node.journal.replicated_event_stream("x", Noted, replica_id=name, follows="observed") for name in "ab")
    for number in (0, 2, 3):
        await ana.persist(Noted("ada", number, "hello"))
    await node.wait_until_held("all")
    await node.journal.archive(stream_id="x")
    await ben.persist(Noted("ada", 1, "hello"))
    listing = Listing(InMemory(dict), {"skip_removed": True}, is_judged=False, forgets=False)
    async with Journal.open(tmp_path / "node.db", keys=tmp_path / "keys.db") as without_archive:
        await listing.catch_up(without_archive)

    assert await listing.notes() == {"x": [("ada", "1 hello"), ("ada", "3 hello")]}


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.release_check(sample=3)
async def test_in_memory(node: Node, tmp_path: Path, seed: int) -> None:
    await compare(node, tmp_path, InMemory(dict), seed)


@pytest.mark.parametrize("seed", range(8, 11))
@pytest.mark.release_check(sample=1)
async def test_on_sqlite(node: Node, tmp_path: Path, seed: int) -> None:
    async with SqlView(tmp_path / "view.db", TABLE) as view:
        await compare(node, tmp_path, view, seed)


@pytest.mark.parametrize("seed", range(11, 14))
@pytest.mark.release_check(sample=1)
async def test_on_postgres(node: Node, tmp_path: Path, postgres_url: str, seed: int) -> None:
    schema, url = new_schema(), make_url(postgres_url).set(drivername="postgresql+psycopg")
    engine = create_async_engine(url, connect_args={"options": f"-c search_path={schema}"})
    try:
        async with engine.begin() as connection:
            await connection.exec_driver_sql(f"CREATE SCHEMA {schema}")
        async with SqlView(engine, TABLE) as view:
            await compare(node, tmp_path, view, seed)
    finally:
        await engine.dispose()


@pytest.mark.parametrize("seed", range(14, 16))
async def test_with_partitions(node: Node, tmp_path: Path, seed: int) -> None:
    await compare(node, tmp_path, AtLeastOnce({}, JournalOffsets(node.journal)), seed, partitions=3)


async def compare_after_partitions(sites: list[Journal], target: Any, seed: int, **settings: Any) -> None:
    """Heal partitions that are longer than a batch, with kills. Compare the view, and bound the handler's calls."""
    random, numbers, here = Random(seed), count(), sites[0]
    selection = SELECTIONS[seed % 3]
    kinds = {"is_judged": seed % 2 == 1 and "tags" not in selection, "forgets": False}
    listing = Listing(target, selection | settings | {"batch": random.choice([1, 3])}, **kinds)

    async def write(site: Journal, stream_id: str) -> None:
        stream = site.replicated_event_stream(
            stream_id, Noted | Seen, replica_id=f"site-{sites.index(site)}", follows="journal"
        )
        note = Noted("ada", next(numbers), "hello") if random.random() < 0.9 else Seen()
        await stream.persist(note, tags="urgent" if random.random() < 0.8 else ())

    for _ in range(2):
        for stream_id in random.choices(STREAMS[1:], k=60):
            await write(here, stream_id)
        for stream_id in random.choices(STREAMS, k=120):  # they arrive bit by bit, while this site goes on writing
            await write(site := random.choice(sites[1:]), stream_id)
            await send(site, here)
            if random.random() < 0.1:
                await write(here, random.choice(STREAMS))
        stored = len(await here.records(types=Noted, **selection).run_collect())
        listing.call_count, kills = 0, random.randint(0, 3)
        for _ in range(kills):
            listing.calls_left = random.randint(1, stored)
            await listing.catch_up(here)
        listing.calls_left = -1
        await listing.catch_up(here)
        assert listing.call_count <= (3 + kills) * stored
        rebuilt = Listing(InMemory(dict), selection, **kinds)
        await rebuilt.catch_up(here, replays=False)
        assert await listing.notes() == await rebuilt.notes()
        for site in sites[1:]:
            await send(here, site)


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("kind", ["memory", "sqlite", "at-least-once", "partitions"])
@pytest.mark.release_check(sample=4)
async def test_after_long_partitions(tmp_path: Path, kind: str, seed: int) -> None:
    async with AsyncExitStack() as stack:
        keys = tmp_path / "keys.db"
        sites = [await stack.enter_async_context(Journal.open("memory://", keys=keys)) for _ in range(3)]
        target: Any = InMemory(dict) if kind == "memory" else AtLeastOnce({}, JournalOffsets(sites[0]))
        if kind == "sqlite":
            target = await stack.enter_async_context(SqlView(tmp_path / "view.db", TABLE))
        await compare_after_partitions(sites, target, seed, **{"partitions": 3} if kind == "partitions" else {})
