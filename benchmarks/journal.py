"""The journal compared with raw SQLite: the cost of durability, and the journal's overhead."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from benchmarks.helpers import waiting, workload
from benchmarks.helpers.ordering import PAYLOAD, RawFold
from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import BYTES, EVENTS_PER_SECOND, MILLISECONDS, Benchmark, Contender, Table, compare
from benchmarks.peers import group_commit, raw_sqlite

CALLERS = 256
LIST_LENGTH = 1_000
LIVE_QUERIES = 10_000
STAGES = 2


def concurrent_persists(setting: Setting) -> Table:
    """Measure 256 callers with a stream each."""
    return _concurrent(setting, CALLERS, f"{CALLERS} concurrent callers, a stream each, one event per persist")


def concurrent_persists_to_one_stream(setting: Setting) -> Table:
    """Measure 256 callers of one stream."""
    return _concurrent(setting, 1, f"{CALLERS} concurrent callers, one stream, one event per persist")


def _concurrent(setting: Setting, streams: int, title: str) -> Table:
    count = setting.count(102_400, CALLERS)
    ready = raw_sqlite.rows(count, streams, PAYLOAD)

    def ours(folder: Path) -> float:
        return asyncio.run(workload.persist_concurrently(folder, callers=CALLERS, streams=streams, count=count))

    def limit(folder: Path) -> float:
        return asyncio.run(group_commit.persist_concurrently(folder, callers=CALLERS, streams=streams, count=count))

    def raw(folder: Path) -> float:
        return raw_sqlite.append_in_batches(raw_sqlite.with_apsw, folder, ready, CALLERS)

    return compare(
        setting,
        title,
        EVENTS_PER_SECOND,
        [
            Contender("calliope: await persist(event)", setting.in_folder(ours)),
            Contender("a minimal asyncio group commit", setting.in_folder(limit)),
            _raw(setting, "apsw.executemany, batches of 256", raw),
        ],
        f"{count:,} ready-made events per round. The minimal group commit encodes, adds a checksum and wakes its"
        " callers. Raw writes ready-made rows and wakes no task. Both use a table with our columns and a unique"
        " index over (stream, sequence number). All: WAL, synchronous=FULL.",
    )


def one_caller(setting: Setting) -> Table:
    """Measure one caller that awaits each event before the next."""
    seconds = setting.duration(1.0)
    ready = raw_sqlite.rows(setting.count(200_000, 100), 1, PAYLOAD)

    def ours(folder: Path) -> float:
        return asyncio.run(workload.persist_alone(folder, seconds=seconds))

    def raw(connect: raw_sqlite.Connect, folder: Path) -> float:
        return raw_sqlite.append_one_by_one(connect, folder, ready, seconds)

    return compare(
        setting,
        "One caller, one event per persist",
        EVENTS_PER_SECOND,
        [
            Contender("calliope: await persist(event)", setting.in_folder(ours)),
            _raw(setting, "sqlite3: BEGIN, INSERT, COMMIT", partial(raw, raw_sqlite.stdlib)),
            _raw(setting, "apsw: BEGIN, INSERT, COMMIT", partial(raw, raw_sqlite.with_apsw)),
        ],
        "Each event is durable before the next begins, so a sync of the disk is in every figure. Ours hands each commit"
        " to another thread and back, which leaves the event loop free meanwhile; raw blocks its thread.",
    )


def lists(setting: Setting) -> Table:
    """Measure one caller that persists 1,000 events at a time."""
    count = setting.count(200_000, LIST_LENGTH)
    ready = raw_sqlite.rows(count, 1, PAYLOAD)

    def ours(folder: Path) -> float:
        return asyncio.run(workload.persist_lists(folder, count=count, length=LIST_LENGTH))

    def raw(connect: raw_sqlite.Connect, folder: Path) -> float:
        return raw_sqlite.append_in_batches(connect, folder, ready, LIST_LENGTH)

    return compare(
        setting,
        f"One caller, lists of {LIST_LENGTH:,} events",
        EVENTS_PER_SECOND,
        [
            Contender("calliope: await persist(events)", setting.in_folder(ours)),
            _raw(setting, f"sqlite3.executemany, batches of {LIST_LENGTH:,}", partial(raw, raw_sqlite.stdlib)),
            _raw(setting, f"apsw.executemany, batches of {LIST_LENGTH:,}", partial(raw, raw_sqlite.with_apsw)),
        ],
        "The event objects are ready-made. Only ours encodes them, checks that they read back and computes checksums.",
    )


def replay(setting: Setting) -> Table:
    """Measure one stream of 100,000 dataclass events, read into a fold."""
    with _stored(setting) as (count, journal, raw):
        return compare(
            setting,
            f"Replay of one stream of {count:,} dataclass events into a fold",
            EVENTS_PER_SECOND,
            [
                Contender("calliope: query().run_fold(…)", _replaying(journal, workload.into_fold, count)),
                _raw_fetch(raw),
                Contender("raw fetchmany, msgspec decode, fold", lambda: _raw_fold(raw)),
            ],
            "Raw fetches rows through an ordinary index and discards them. Ours checks each record's checksum"
            " and position, builds a dataclass and calls a Python function. Opening is not measured. The events were"
            " written in lists, so one row holds up to 256 of them.",
        )


def replay_of_single_events(setting: Setting) -> Table:
    """Measure replay of a stream whose events were written one by one."""
    with _stored(setting, workload.fill_one_by_one) as (count, journal, raw):
        return compare(
            setting,
            f"Replay of {count:,} events that were written one by one into a fold",
            EVENTS_PER_SECOND,
            [
                Contender("calliope: query().run_fold(…)", _replaying(journal, workload.into_fold, count)),
                _raw_fetch(raw),
            ],
            "As above, but each event has a row of its own, as in the raw table.",
        )


def replay_through_stages(setting: Setting) -> Table:
    """Measure replay through map and filter."""
    with _stored(setting) as (count, journal, raw):
        reading = _replaying(journal, workload.through_map_and_filter, count)
        return compare(
            setting,
            f"Replay of {count:,} events through map, filter and fold",
            EVENTS_PER_SECOND,
            [Contender("calliope: query().map(…).filter(…).run_fold(…)", reading), _raw_fetch(raw)],
            "As above, with two more Python functions per event.",
        )


def replay_of_records(setting: Setting) -> Table:
    """Measure a plain loop over recorded events."""
    with _stored(setting) as (count, journal, raw):
        reading = _replaying(journal, workload.record_by_record, count)
        return compare(
            setting,
            f"Replay of {count:,} records in a plain loop",
            EVENTS_PER_SECOND,
            [Contender("calliope: async for record in records()", reading), _raw_fetch(raw)],
            "Each event with its position and context, one `async for` step each.",
        )


def archiving(setting: Setting) -> Table:
    """Measure how long it takes to archive many short streams."""
    streams = setting.count(2_560, CALLERS)

    def measure(folder: Path, *, archives: bool) -> float:
        return asyncio.run(workload.short_streams(folder, callers=CALLERS, streams=streams, archives=archives))

    return compare(
        setting,
        f"Archiving {streams:,} streams of {workload.SHORT_EVENTS} events",
        EVENTS_PER_SECOND,
        [
            Contender("calliope: archive(whole_streams=True)", setting.in_folder(partial(measure, archives=True))),
            Contender("calliope: writing them", setting.in_folder(partial(measure, archives=False))),
        ],
        f"{CALLERS} callers write the events one by one. Archiving reads them, writes them to a second file, closes"
        " their streams and deletes them.",
    )


def wake_up(setting: Setting) -> Table:
    """Measure how soon a live reader receives a persisted event."""
    samples = setting.count(300, 3)
    return compare(
        setting,
        "From the return of persist to a waiting live reader",
        MILLISECONDS,
        [
            Contender(
                "calliope: same process",
                setting.in_folder(
                    lambda folder: asyncio.run(waiting.wake_up(folder, samples=samples, since_call=False))
                ),
            )
        ],
        f"Median of {samples} events per round, one every {1000 * waiting.PAUSE_SECONDS:g} ms. Below zero: the reader"
        " had the event before the caller resumed.",
    )


def wake_up_across_processes(setting: Setting) -> Table:
    """Measure how soon a live reader receives an event from another process."""
    samples = setting.count(100, 3)
    return compare(
        setting,
        "From the return of persist to a live reader in another process",
        MILLISECONDS,
        [
            Contender(
                "calliope: two processes, one file",
                setting.in_folder(
                    lambda folder: asyncio.run(waiting.wake_up_across_processes(folder, samples=samples))
                ),
            )
        ],
        f"Median of {samples} events per round.",
    )


def many_live_queries_of_one_stream(setting: Setting) -> Table:
    """Measure 10,000 live queries that wait for the same stream."""
    readers = setting.count(LIVE_QUERIES, 10)
    return _crowd(setting, readers, 1, f"One commit to all of {readers:,} live queries of its stream")


def many_live_queries_of_many_streams(setting: Setting) -> Table:
    """Measure 10,000 live queries of which one has to be woken."""
    readers = setting.count(LIVE_QUERIES, 10)
    return _crowd(setting, readers, readers, f"One commit to the one of {readers:,} live queries that waits for it")


def _crowd(setting: Setting, readers: int, streams: int, title: str) -> Table:
    samples = setting.count(20, 2)

    def measure(folder: Path) -> float:
        return asyncio.run(waiting.wake_up_crowd(folder, readers=readers, streams=streams, samples=samples))

    return compare(
        setting,
        title,
        MILLISECONDS,
        [Contender("calliope: persist to last receipt", setting.in_folder(measure))],
        f"Median of {samples} events per round, from the call of persist (sync included) to the last receipt.",
    )


def memory_of_live_queries(setting: Setting) -> Table:
    """Measure the memory of a waiting live query."""
    readers = setting.count(LIVE_QUERIES, 100)

    def measure(folder: Path) -> float:
        return asyncio.run(waiting.memory_of_live_queries(folder, readers=readers))

    return compare(
        setting.once(),
        f"Memory of each of {readers:,} waiting live queries",
        BYTES,
        [Contender("calliope: live_query().run_for_each(…)", setting.in_folder(measure))],
        "By tracemalloc. Each waits for a stream of its own; its asyncio task and its share of the handle are counted.",
    )


@contextmanager
def _stored(setting: Setting, fill: workload.Fill = workload.fill) -> Iterator[tuple[int, Path, Path]]:
    """Yield the event count, and the paths of a journal and a raw file that hold the same stream."""
    count = setting.count(100_000, 100)
    with setting.folder() as folder:
        asyncio.run(fill(folder / "journal.db", count))
        raw_sqlite.fill(folder / "raw.db", raw_sqlite.rows(count, 1, PAYLOAD))
        yield count, folder / "journal.db", folder / "raw.db"


def _replaying(path: Path, read: workload.Read, count: int) -> Callable[[], float]:
    return lambda: asyncio.run(workload.replay(path, read, count))


def _raw(setting: Setting, name: str, measure: Callable[[Path], float]) -> Contender:
    return Contender(f"raw {name}", setting.in_folder(measure))


def _raw_fetch(path: Path) -> Contender:
    return Contender("raw sqlite3.fetchmany of the rows", lambda: raw_sqlite.fetch(path, 1))


def _raw_fold(path: Path) -> float:
    return raw_sqlite.fetch(path, 1, RawFold().consume)


BENCHMARKS: tuple[Benchmark, ...] = (
    concurrent_persists,
    concurrent_persists_to_one_stream,
    one_caller,
    lists,
    replay,
    replay_of_single_events,
    replay_through_stages,
    replay_of_records,
    archiving,
    wake_up,
    wake_up_across_processes,
    many_live_queries_of_one_stream,
    many_live_queries_of_many_streams,
    memory_of_live_queries,
)
