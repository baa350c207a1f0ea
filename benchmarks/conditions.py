"""Appends on a condition, beside appends with tags and other event stores; and the searches that decisions need."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from statistics import median

from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import EVENTS_PER_SECOND, MILLISECONDS, Benchmark, Contender, Table, compare
from benchmarks.journal import CALLERS
from benchmarks.peers import installed
from calliope import Condition, Journal, Query, UntypedEvent, event
from calliope.stores.record import encode_plain
from tests.helpers.postgres import new_schema, server, url_of_schema

_NOTE = (
    "{count:,} events per round ({theirs:,} for others). Each caller has its own tag; its condition names that tag, the"
    " type, and the position of its last event. All sync each commit."
)


@event("benchmarks.subscribed", tags="course:{course}")
@dataclass(frozen=True)
class Subscribed:
    """An event with one tag."""

    course: int
    student: int


PAYLOAD = encode_plain(Subscribed(100, 100))


def conditions_on_sqlite(setting: Setting) -> Table:
    """Measure conditional appends on SQLite."""
    count, theirs = setting.count(12_800, CALLERS), setting.count(5_120, CALLERS)

    def ours(way: str) -> Callable[[], float]:
        return setting.in_folder(lambda folder: asyncio.run(_appends(str(folder / "journal.db"), way, count)))

    contenders = [*_ours(ours), *_umadb(setting, theirs)]
    title = f"SQLite: {CALLERS} concurrent callers, each appends on a condition"
    return compare(setting, title, EVENTS_PER_SECOND, contenders, _NOTE.format(count=count, theirs=theirs))


def conditions_on_postgres(setting: Setting) -> Table:
    """Measure conditional appends on PostgreSQL."""
    count, theirs = setting.count(12_800, CALLERS), setting.count(1_280, CALLERS)
    with server() as url:

        def ours(way: str) -> Callable[[], float]:
            return lambda: asyncio.run(_appends(url_of_schema(url, new_schema()), way, count))

        contenders = [*_ours(ours), *_umadb(setting, theirs)]
        contenders += [
            Contender(peer.NAME, partial(peer.append, url, PAYLOAD, CALLERS, theirs))
            for peer in installed("eventsourcing_conditions")
        ]
        title = f"PostgreSQL: {CALLERS} concurrent callers, each appends on a condition"
        return compare(setting, title, EVENTS_PER_SECOND, contenders, _NOTE.format(count=count, theirs=theirs))


def searches_by_tag(setting: Setting) -> Table:
    """Measure searches by tag and type on PostgreSQL."""
    count = setting.count(100_000, 100)
    searches = {
        "a rare tag and a common type": Query(tags="rare:7", types="Common"),
        "the rare tag alone": Query(tags="rare:7"),
        "a rare tag and a common tag": Query(tags=["rare:7", "common"]),
        "a common tag and a rare type": Query(tags="common", types="Rare"),
        "the rare type alone": Query(types="Rare"),
    }
    with server(waits_for_disk=False) as url:
        journal = url_of_schema(url, new_schema())
        asyncio.run(_fill(journal, count))
        contenders = [Contender(name, partial(_search, journal, query)) for name, query in searches.items()]
        title = f"PostgreSQL: a search among {count:,} events"
        return compare(setting, title, MILLISECONDS, contenders, "Each search finds about ten events.")


def _ours(measure: Callable[[str], Callable[[], float]]) -> list[Contender]:
    return [
        Contender("calliope: persist(event, unless=…)", measure("condition")),
        Contender("calliope: persist(event), with its tag", measure("tag")),
    ]


def _umadb(setting: Setting, count: int) -> list[Contender]:
    return [
        Contender(peer.NAME, setting.in_folder(partial(peer.append, payload=PAYLOAD, callers=CALLERS, count=count)))
        for peer in installed("umadb_peer")
    ]


async def _appends(url: str, way: str, count: int) -> float:
    async with Journal.open(url) as journal:
        each = -(-count // CALLERS)

        async def call(course: int) -> None:
            stream, position = journal.event_stream(f"course-{course}", Subscribed), 0
            for student in range(each):
                unless = None
                if way == "condition":
                    unless = Condition(Query(tags=f"course:{course}", types=Subscribed), after=position)
                position = (await stream.persist(Subscribed(course, student), unless=unless)).position

        began = time.perf_counter()
        await asyncio.gather(*map(call, range(CALLERS)))
        return each * CALLERS / (time.perf_counter() - began)


async def _fill(url: str, count: int) -> None:
    async with Journal.open(url) as journal:
        stream, tenth = journal.event_stream("all", UntypedEvent), count // 10
        for start in range(0, count, 5_000):
            changes = [
                stream.change(UntypedEvent("Common" if n % tenth else "Rare", n), tags=["common", f"rare:{n % tenth}"])
                for n in range(start, min(start + 5_000, count))
            ]
            await journal.persist_all(*changes)


def _search(url: str, query: Query) -> float:
    async def measure() -> float:
        async with Journal.open(url) as journal:
            seconds = []
            for _ in range(15):
                began = time.perf_counter()
                await journal.read(query, event_type=UntypedEvent)
                seconds.append(time.perf_counter() - began)
            return median(seconds) * 1_000

    return asyncio.run(measure())


BENCHMARKS: tuple[Benchmark, ...] = (conditions_on_sqlite, conditions_on_postgres, searches_by_tag)
