"""Journals with keys that thousands of ended logs have changed. So many real nodes would take hours."""

from collections.abc import Callable, Sequence

from calliope import Journal
from calliope.stores.replica_store import StoredState
from crdts import Crdt, GCounter, VersionVector
from replication.keys.names import SEALS
from replication.keys.states.record import KeyRecord, TypeRecord, encode_record

LONG_NAMES = [f"{number:0240}~{number:08x}" for number in range(3_300)]
"""These take more than the 768 KiB of an operation, as 30,000 logs with ordinary names do."""


def written_by[C: Crdt](logs: Sequence[str], crdt_type: type[C], change: Callable[[C], object]) -> C:
    """Return a value to which each log has made a change. Merging halves is far quicker than applying each change."""
    if len(logs) == 1:
        change(value := crdt_type(logs[0]))
    else:
        value = written_by(logs[: len(logs) // 2], crdt_type, change)
        value.merge(written_by(logs[len(logs) // 2 :], crdt_type, change))
    return value


async def fill(url: object, values: dict[str, Crdt], *, are_sealed: bool = False) -> None:
    """Put values into a closed journal, as a snapshot does. With `are_sealed`, their writers have left the cluster."""
    logs = {log_id: 1 for value in values.values() for log_id in value.version}
    seals = {SEALS + log_id: written_by([log_id], GCounter, GCounter.increment) for log_id in logs if are_sealed}
    async with Journal.open(url) as journal:
        await journal.store.save_states([_stored(key, value) for key, value in (values | seals).items()])
        await journal.store.install_snapshot(VersionVector(logs))


def _stored(key: str, value: Crdt) -> StoredState:
    record = KeyRecord(1, dict.fromkeys(value.version, 1), [TypeRecord(value.type_name, value.to_bytes())], [])
    return StoredState(key, value.type_name, encode_record(record))
