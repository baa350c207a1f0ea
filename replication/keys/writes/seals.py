"""A *seal* is the last operation of a log: one increment of the hidden `GCounter` whose name is `SEALS` + the log id.

A journal holds each log without gaps. So a replica with the seal has all operations of that log, and can forget it in
a deleted key (`forgetting.py`). Neither clocks nor membership matter. A removal would not do: a removed replica can
return with operations that it had not sent. `operation/sealing.py` says when a node writes a seal.
"""

from collections.abc import Iterable

from crdts import GCounter
from replication.keys.key_space import KeySpace
from replication.keys.names import SEALS
from replication.keys.version_token import VersionToken
from replication.keys.writes.updating import Updating


async def write_seal(updating: Updating) -> VersionToken:
    """Seal this replica's log durably. The caller must make sure that no operation follows, also after a restart."""
    return (await updating.with_function(SEALS + updating.log_id, GCounter.type_name, GCounter.increment)).token


def perhaps_sealed(keys: KeySpace, log_ids: Iterable[str]) -> set[str]:
    """Return the sealed ones of some logs, and perhaps a few more, but never ours. This does not read the store."""
    return {log_id for log_id in log_ids if log_id != keys.log_id and keys.may_exist(SEALS + log_id)}


async def sealed(keys: KeySpace, log_ids: Iterable[str]) -> list[str]:
    """Return those of some other logs that the journal holds up to their seals."""
    return [log_id for log_id in sorted(perhaps_sealed(keys, log_ids)) if await _is_sealed(keys, log_id)]


async def seal_number(keys: KeySpace, log_id: str) -> int:
    """Return the number of the entry that seals a log; 0 if no seal is known."""
    return (await keys.state(SEALS + log_id)).entries.get(log_id, 0) if keys.may_exist(SEALS + log_id) else 0


async def _is_sealed(keys: KeySpace, log_id: str) -> bool:
    number = await seal_number(keys, log_id)
    # The key alone is not enough: a snapshot brings it before the states of most other keys.
    return 0 < number <= keys.store.vector[log_id]
