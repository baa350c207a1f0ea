"""Receipts of a repair: which entries of the losing side were written again for a key.

A receipt is stored in a hidden key, in the same commit as the new operations. So a kill leaves both or neither, and
every replica of the kept side learns of it. Unlike the receipt of a request, it is never removed.

Both branches of a log have the same numbers, so a receipt names its entries by their checksums. Another journal of the
losing side may hold more of that branch or less, so the receipt has the first entry too.
"""

from hashlib import blake2b
from typing import Any, NamedTuple

import msgspec

from calliope.stores.versioned import UNKNOWN
from crdts import LWWMap, VersionVector
from replication.commands.repair.branches import Branches
from replication.keys.names import REQUESTS
from replication.keys.writes.requests import Receipting, Request

REPAIRED = f"{REQUESTS}repaired:"
"""The beginning of the keys with the receipts of repairs."""


class _Span(msgspec.Struct, array_like=True):
    """The lost entries of one log, with the checksums of the first and the last."""

    log_id: str
    first: int
    first_checksum: int
    last: int
    last_checksum: int


class _Receipt(msgspec.Struct, array_like=True):
    spans: list[_Span]
    reasons: list[str]
    was_unchanged: bool


class Done(NamedTuple):
    """What earlier repairs have written of one key.

    Attributes:
        through: the entries of the losing journal that need not be written.
        reasons: why those repairs left parts out.
        was_unchanged: whether the kept side had not changed the key before them.
        is_unclear: whether there is a receipt that may or may not be about the entries of this journal.
    """

    through: VersionVector
    reasons: list[str]
    was_unchanged: bool
    is_unclear: bool


async def done_before(branches: Branches, kind: str, name: str) -> Done:
    """Return what the kept journal's receipts say about the lost changes of a key or of its expiry."""
    typed = (await branches.kept.keys.look(_register(kind, name))).current
    stored = [] if typed is None else typed.shown.value.values()
    losing, done = branches.losing, Done(branches.lost_after, [], was_unchanged=False, is_unclear=False)
    for receipt in msgspec.convert(list(stored), list[_Receipt]):
        for span in receipt.spans:
            if span.first > losing.vector[span.log_id] or span.last <= branches.lost_after[span.log_id]:
                continue
            ends = (span.last, span.last_checksum), (span.first, span.first_checksum)
            pairs = [(losing.checksum(span.log_id, number), checksum) for number, checksum in ends]
            matches = [ours == theirs for ours, theirs in pairs if UNKNOWN not in (ours, theirs)]
            if matches and all(matches):
                through = done.through.merge(VersionVector({span.log_id: span.last}))
                reasons = list(dict.fromkeys(done.reasons + receipt.reasons))
                done = Done(through, reasons, done.was_unchanged or receipt.was_unchanged, done.is_unclear)
            elif not matches or any(matches):
                done = done._replace(is_unclear=True)
    return done


class Repaired(Request):
    """Takes the place of a request in an update, so that the update adds the receipt of a repair.

    Args:
        branches: the two journals.
        kind: "key" or "expiry".
        name: the key.
        reasons: why parts are left out.
        was_unchanged: whether the kept side has not changed the key.
    """

    def __init__(self, branches: Branches, kind: str, name: str, reasons: list[str], *, was_unchanged: bool) -> None:
        self.register, self.is_repeated = _register(kind, name), False
        spans, losing = [], branches.losing
        for log_id in branches.lost_logs:
            first, last = branches.lost_after[log_id] + 1, losing.vector[log_id]
            spans.append(_Span(log_id, first, losing.checksum(log_id, first), last, losing.checksum(log_id, last)))
        self._receipt = msgspec.to_builtins(_Receipt(spans, reasons, was_unchanged))

    def find(self, register: Any) -> None:
        """Find no earlier attempt: the caller has asked `done_before`, and is the only writer of the journal."""

    def receipting(self, register: Any) -> Receipting:
        """Return the function that adds the receipt."""

        def add(receipts: LWWMap[bytes, Any]) -> None:
            receipts.assign(blake2b(msgspec.msgpack.encode(self._receipt), digest_size=16).digest(), self._receipt)

        return add


def _register(kind: str, name: str) -> str:
    return f"{REPAIRED}{kind}:{blake2b(name.encode(), digest_size=16).hexdigest()}"
