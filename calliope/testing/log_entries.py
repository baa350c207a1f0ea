"""Builds and reads log entries and states for the tests of a replica's store."""

from calliope.stores.record import encode_plain
from calliope.stores.replica_store import ReplicaStore, StoredState
from calliope.stores.versioned import Item, LogEntry, Versioned, log_entry
from calliope.testing.requests import TIMESTAMP
from crdts import VersionVector

NOTHING = VersionVector()


def operations(counter: int = 1, *, key: str = "visits", size: int = 10) -> Versioned:
    """Return a change with one operation on a key."""
    return Versioned(key, "paris~1", counter, {}, TIMESTAMP, None, (), {}, (Item("GCounter", 1, bytes(size)),))


def events(
    stream_id: str = "s", counter: int = 1, *, writer: str = "paris", count: int = 1, payload: bytes | None = None
) -> Versioned:
    """Return a change with events of a stream; by default, their payloads contain the writer and the counter."""
    payloads = [encode_plain(f"{writer} {counter + n}") if payload is None else payload for n in range(count)]
    items = tuple(Item("Happened", 1, each) for each in payloads)
    return Versioned(stream_id, writer, counter, {}, TIMESTAMP, None, (), {}, items)


def entries_of(log_id: str, *numbers: int) -> list[LogEntry]:
    """Return log entries with operations."""
    return [log_entry(log_id, number, "operations", [operations(number)]) for number in numbers]


async def whole_log(store: ReplicaStore, have: VersionVector = NOTHING, bytes_max: int = 1_000_000) -> list[LogEntry]:
    """Return all entries that a replica with the version `have` lacks, read page by page.

    Raises:
        AssertionError: reading does not advance.
    """
    entries: list[LogEntry] = []
    after = 0
    while True:
        page = await store.read_log(have=have, after=after, bytes_max=bytes_max)
        entries += page.entries
        if page.complete:
            return entries
        assert page.through > after, "reading the log does not advance"
        after = page.through


async def present_states(store: ReplicaStore) -> list[StoredState]:
    """Return the first states, without the absent ones that a store may keep."""
    return [state for state in await store.states(limit=10) if not state.is_absent]
