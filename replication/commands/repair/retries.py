"""`Retries`: the lost changes that the kept side may have made too, because a client repeated its request there.

A receipt does not name its change, but follows it in one commit, whose changes have one time. So each change of such a
commit may be the repeated one. The receipts of written changes go to the kept side, for later repetitions.
"""

from collections.abc import Iterable
from operator import methodcaller
from typing import Any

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
from replication.keys.writes.updating import Updating

COUNTERS = (GCounter, PNCounter, BoundedCounter)

_IDEMPOTENT = (GSet, TwoPhaseSet, ORSet, RWSet, EWFlag, DWFlag, LWWRegister, MVRegister, LWWMap)


def counts_twice(value: Crdt) -> bool:
    """Return whether a change that both sides have made can show twice in a value."""
    return not isinstance(value, _IDEMPOTENT)


class Retries:
    """The commits of the losing side with a request id that the kept side knows, or may have forgotten."""

    def __init__(self, losing: Side, kept: Side) -> None:
        self._losing, self._kept = losing, kept
        self._commits: set[tuple[str, int]] = set()
        self._new: list[tuple[tuple[str, int], str, bytes, Any]] = []  # commit, register, digest, receipt

    async def see(self, log_id: str, change: Versioned, actions: Actions | None) -> None:
        """Take note of a lost change of a hidden key. `actions` is None if it cannot be decoded."""
        if not change.stream_id.startswith(REQUESTS) or change.stream_id.startswith(REPAIRED):
            return
        known, lost = [await _receipts(side, change.stream_id) for side in (self._kept, self._losing)]
        digests = [argument[0] for action, argument in actions or () if action == "assign"]
        for digest in digests:
            if digest in lost and digest not in known:
                self._new.append(((log_id, change.timestamp), change.stream_id, digest, lost[digest]))
        # No replica removes a receipt from a register that has fewer.
        if actions is None or any(digest in known or len(known) >= KEPT_MIN for digest in digests):
            self._commits.add((log_id, change.timestamp))

    async def write(self, updating: Updating, left_out: Iterable[tuple[str, Versioned]]) -> None:
        """Write the receipts, except for the commits of changes that are left out: a repetition must make those."""
        commits = {(log_id, change.timestamp) for log_id, change in left_out}
        registers: dict[str, dict[bytes, Any]] = {}
        for commit, register, digest, receipt in self._new:
            if commit not in commits:
                registers.setdefault(register, {})[digest] = receipt
        for register, receipts in registers.items():
            await updating.with_function(register, LWWMap.type_name, methodcaller("update", receipts))

    def may_include(self, log_id: str, change: Versioned) -> bool:
        """Return whether a lost change may belong to such a request."""
        return (log_id, change.timestamp) in self._commits


async def _receipts(side: Side, register: str) -> Any:
    typed = (await side.keys.look(register)).types.get(LWWMap.type_name)
    return {} if typed is None else typed.shown
