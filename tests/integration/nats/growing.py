"""Writes that drive each message that can be divided beyond `LIMIT`. Each returns a check of what it has written."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from random import Random

from calliope import Journal
from calliope.stores.replica_store import StoredState
from calliope.stores.versioned import log_entry
from calliope.testing.log_entries import events, operations, whole_log
from calliope.testing.snapshot_contract import snapshot_of
from crdts import VersionVector

LIMIT = 16 * 1024

Check = Callable[[Journal], Awaitable[None]]


@dataclass
class Sold:
    receipt: bytes = b""


def content(size: int) -> bytes:
    return Random(size).randbytes(size)


def sales(journal: Journal, replica_id: str, follows: str = "observed", stream_id: str = "sales"):
    return journal.replicated_event_stream(stream_id, Sold, replica_id=replica_id, follows=follows)


def has_events(stream_of: Callable, expected: list[Sold]) -> Check:
    async def check(journal: Journal) -> None:
        assert await stream_of(journal).query().run_collect() == expected

    return check


async def plain_requests_that_share_a_message(journal: Journal) -> Check:
    sold = [Sold(content(LIMIT // 3 + number)) for number in range(8)]
    await asyncio.gather(*map(journal.event_stream("crowd", Sold).persist, sold))
    return has_events(lambda journal: journal.event_stream("crowd", Sold), sold)


async def one_plain_request(journal: Journal) -> Check:
    sold = [Sold(content(LIMIT // 3 + number)) for number in range(8)]
    await journal.event_stream("bulk", Sold).persist(sold, event_id="bulk")
    return has_events(lambda journal: journal.event_stream("bulk", Sold), sold)


async def events_that_each_repeat_their_metadata(journal: Journal) -> Check:
    """Their commit has the metadata only once, so it is small."""
    sold = [Sold(bytes([number])) for number in range(8)]
    await sales(journal, "till", stream_id="noted").persist(sold, metadata={"note": "x" * (LIMIT // 3)})
    return has_events(lambda journal: sales(journal, "reader", stream_id="noted"), sold)


async def a_large_event_beside_a_long_version(journal: Journal) -> Check:
    sold, till = [Sold(content(LIMIT * 3 // 4)), Sold()], sales(journal, "till", stream_id="long")
    till.observe(VersionVector({f"writer-{number:08}": 1 for number in range(LIMIT // 100)}))
    await till.persist(sold)
    return has_events(lambda journal: sales(journal, "reader", stream_id="long"), sold)


async def the_versions_of_writers(journal: Journal) -> Check:
    names = [f"{number:02}".ljust(100, "x") for number in range(24)]
    for name in names:
        await sales(journal, name, "journal").persist(Sold())

    async def check(journal: Journal) -> None:
        assert set((await sales(journal, "office", "journal").persist(Sold())).version) == {*names, "office"}

    return check


async def a_commit(journal: Journal) -> Check:
    entries = [
        log_entry("rome~1", 1, "operations", [operations(size=3 * LIMIT)]),
        log_entry("rome~1", 2, "events", [events("received", count=LIMIT // 8)]),
    ]
    await journal.store.receive(entries)

    async def check(journal: Journal) -> None:
        assert [each for each in await whole_log(journal.store) if each.log_id == "rome~1"] == entries
        assert await journal.store.stream_version("received") == VersionVector({"paris": LIMIT // 8})

    return check


SIZES = [*range(LIMIT - 900, LIMIT + 1, 100), 3 * LIMIT]


async def states(journal: Journal) -> Check:
    saved = [StoredState(f"key-{size}", "T" * 250, content(size)) for size in SIZES]
    await journal.store.save_states(saved)

    async def check(journal: Journal) -> None:
        assert [await journal.store.load_state(state.key) for state in saved] == saved

    return check


async def facts(journal: Journal) -> Check:
    saved = {f"fact-{size}": content(size) for size in SIZES}
    for name, fact in saved.items():
        await journal.store.remember(name, fact)

    async def check(journal: Journal) -> None:
        assert saved.items() <= (await journal.store.remembered()).items()

    return check


async def snapshots(journal: Journal) -> Check:
    saved = [snapshot_of(f"{size}".ljust(500, "x"), 1, content(size)) for size in SIZES]
    for snapshot in saved:
        await journal.store.save_snapshot(snapshot)

    async def check(journal: Journal) -> None:
        assert [await journal.store.load_snapshot(each.snapshot_id, through=1) for each in saved] == saved

    return check


GROWING = [
    plain_requests_that_share_a_message,
    one_plain_request,
    events_that_each_repeat_their_metadata,
    a_large_event_beside_a_long_version,
    the_versions_of_writers,
    a_commit,
    states,
    facts,
    snapshots,
]


async def many_plain_events(journal: Journal) -> Check:
    sold = [Sold(content(1_000))] * 900
    await journal.event_stream("many", Sold).persist(sold, event_id="many")
    return has_events(lambda journal: journal.event_stream("many", Sold), sold)


async def many_replicated_events(journal: Journal) -> Check:
    sold = [Sold(content(1_000))] * 900
    await sales(journal, "till", stream_id="shared").persist(sold)
    return has_events(lambda journal: sales(journal, "reader", stream_id="shared"), sold)


LARGE_SIZES = [760 * 1024, 760 * 1024 + 1, 900_000, 1024 * 1024 - 600, 1_900_000]


async def large_states(journal: Journal) -> Check:
    saved = [StoredState(f"large-{size}".ljust(500, "."), "T" * 250, content(size)) for size in LARGE_SIZES]
    await journal.store.save_states(saved)

    async def check(journal: Journal) -> None:
        assert [await journal.store.load_state(state.key) for state in saved] == saved

    return check


async def large_facts(journal: Journal) -> Check:
    saved = {f"large-{size}": content(size) for size in LARGE_SIZES}
    for name, fact in saved.items():
        await journal.store.remember(name, fact)

    async def check(journal: Journal) -> None:
        assert saved.items() <= (await journal.store.remembered()).items()

    return check


async def large_snapshots(journal: Journal) -> Check:
    saved = [snapshot_of(f"large-{size}", 1, content(size)) for size in LARGE_SIZES]
    for snapshot in saved:
        await journal.store.save_snapshot(snapshot)

    async def check(journal: Journal) -> None:
        assert [await journal.store.load_snapshot(each.snapshot_id, through=1) for each in saved] == saved

    return check


async def large_versions(journal: Journal) -> Check:
    """The versions of these writers need about 900 kB together."""
    observed = VersionVector({f"{number:0100}": 1 for number in range(1_450)})
    for number in range(6):
        till = sales(journal, f"till-{number}", stream_id="crowded")
        till.observe(observed)
        await till.persist(Sold())

    async def check(journal: Journal) -> None:
        assert len(await journal.store.stream_version("crowded")) == 6

    return check


NEAR_A_MIB = [many_plain_events, many_replicated_events, large_states, large_facts, large_snapshots, large_versions]
"""Writes that would fit into a message of 1 MiB, but not in base64."""
