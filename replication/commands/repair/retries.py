"""`Retries`: the lost changes that the kept side may have made too, because a client repeated its request there.

A receipt does not name its change, but follows it in one commit, whose changes have one time. So each change of such a
commit may be the repeated one.
"""

from calliope.stores.versioned import Versioned
from crdts import (
    BoundedCounter,
    Crdt,
    DWFlag,
    EWFlag,
    GCounter,
    GSet,
    LWWMap,
    LWWRegister,
    MVRegister,
    ORSet,
    PNCounter,
    RWSet,
    TwoPhaseSet,
)
from replication.commands.repair.branches import Side
from replication.commands.repair.carrying import Actions
from replication.commands.repair.receipts import REPAIRED
from replication.keys.names import REQUESTS
from replication.keys.writes.requests import KEPT_MIN

COUNTERS = (GCounter, PNCounter, BoundedCounter)

_IDEMPOTENT = (GSet, TwoPhaseSet, ORSet, RWSet, EWFlag, DWFlag, LWWRegister, MVRegister, LWWMap)


def counts_twice(value: Crdt) -> bool:
    """Return whether a change that both sides have made can show twice in a value."""
    return not isinstance(value, _IDEMPOTENT)


class Retries:
    """The commits of the losing side with a request id that the kept side knows, or may have forgotten."""

    def __init__(self, kept: Side) -> None:
        self._kept = kept
        self._commits: set[tuple[str, int]] = set()

    async def see(self, log_id: str, change: Versioned, actions: Actions | None) -> None:
        """Take note of a lost change of a hidden key. `actions` is None if it cannot be decoded."""
        if not change.stream_id.startswith(REQUESTS) or change.stream_id.startswith(REPAIRED):
            return
        typed = (await self._kept.keys.look(change.stream_id)).types.get(LWWMap.type_name)
        known = {} if typed is None else typed.shown.value
        digests = [argument[0] for action, argument in actions or () if action == "assign"]
        # No replica removes a receipt from a register that has fewer.
        if actions is None or any(digest in known or len(known) >= KEPT_MIN for digest in digests):
            self._commits.add((log_id, change.timestamp))

    def may_include(self, log_id: str, change: Versioned) -> bool:
        """Return whether a lost change may belong to such a request."""
        return (log_id, change.timestamp) in self._commits
