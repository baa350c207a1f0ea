"""Operations: the changes that CRDTs replicate.

One replica, the source, prepares an operation; it takes effect at every replica. It contains

* its `Dot`: the replica that made it and the number that this replica gave it;
* its causal past: the operations that its source had seen, by replica;
* its effect: the name of the CRDT's type, an action, and a plain argument.

Consecutive operations of one replica share one immutable vector of the *other* replicas; their own counter is stored
separately. So preparing an operation copies no dictionary. The full version and the bytes are computed on request.

Byte form: the msgpack array [1, replica id, counter, {others}, type, action, argument], and after a rebase
one more item, the gap. `payload` is the part without dot and version, for callers that store these elsewhere.
"""

from typing import Any

import msgspec

from crdts.causality.bounded import encode_within
from crdts.causality.causal_context import CausalContext
from crdts.causality.encoded_value import from_extension
from crdts.causality.version_vector import NOTHING_SEEN, Dot, VersionVector
from crdts.causality.wire import FORMAT, Counter, Counters, Format, Name, decode, encode, encode_into, expect, plain
from crdts.errors import MalformedOperationError
from crdts.support.shortening import shortened


class _Whole(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """The byte form of an operation."""

    format: Format
    replica_id: Name
    counter: Counter
    others: Counters
    type_name: Name
    action: Name
    argument: Any
    gap: tuple[Counter, Counter] | None = None


class _Payload(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """The byte form of an operation's effect."""

    format: Format
    type_name: Name
    action: Name
    argument: Any
    gap: tuple[Counter, Counter] | None = None


class _Head(msgspec.Struct, array_like=True):
    """The beginning of a payload."""

    format: Format
    type_name: Name
    action: Name


_whole = msgspec.msgpack.Decoder(_Whole, ext_hook=from_extension)
_payload = msgspec.msgpack.Decoder(_Payload, ext_hook=from_extension)
_head = msgspec.msgpack.Decoder(_Head)


class Operation(msgspec.Struct, eq=False, gc=False):
    """One operation of one replica; treat it as immutable. CRDTs create operations, and users only transport them.

    Attributes:
        replica_id: The replica that prepared it.
        counter: Its number among the operations of that replica, from 1.
        others: The operations that its source had seen of *other* replicas.
        type_name: The name of the CRDT type to which it belongs.
        action: The name of the action; each type defines its own.
        argument: The plain argument of the action.
    """

    # A Struct takes a third of the time of a class with slots. Plain values have no reference cycles: hence gc=False.

    replica_id: str
    counter: int
    others: VersionVector
    type_name: str
    action: str
    argument: Any

    @property
    def dot(self) -> Dot:
        """The unique name of this operation."""
        return Dot(self.replica_id, self.counter)

    @property
    def version(self) -> VersionVector:
        """The version of the source after this operation."""
        return VersionVector.wrap({**self.others, self.replica_id: self.counter})

    @property
    def context(self) -> CausalContext:
        """The operations that the source had seen, this one included."""
        return CausalContext(self.version)

    @property
    def gap(self) -> tuple[int, int] | None:
        """The first and last lower counter of its own replica that it has *not* seen, or None; see `rebased`."""
        return None

    def saw(self, replica_id: str, counter: int) -> bool:
        """Return whether the operation's source had seen the operation (replica_id, counter); it saw itself."""
        if replica_id == self.replica_id:
            return counter <= self.counter
        return counter <= self.others[replica_id]

    def rebased(self, base: int, shift: int, argument: Any, seen: VersionVector = NOTHING_SEEN) -> Operation:
        """Return this operation with a number that is higher by `shift`.

        A copy of a CRDT prepares operations with counters after `base`. Meanwhile the replica itself has made `shift`
        operations, which this one has not seen. The new operation has a higher number, and a *gap* for the operations
        that it has not seen. Use `Crdt.adopt`, which also renumbers the argument.

        Args:
            base: The replica's counter when the copy was made.
            shift: The number of operations that the replica has made since then.
            argument: The argument, in which the counters of the same replica are renumbered in the same way.
            seen: A version that the operation counts as having seen in any case.
        """
        first = max(base, seen[self.replica_id]) + 1
        gap = (first, base + shift) if first <= base + shift else None
        others = self.others.merge(seen.without(self.replica_id))
        return _assembled(self.replica_id, self.counter + shift, others, self.type_name, self.action, argument, gap)

    @property
    def payload(self) -> bytes:
        """The operation's effect as bytes, without dot and version."""
        return encode((FORMAT, *self._body()))

    def _payload_within(self, bytes_max: int) -> bytes:
        """Return `payload`; raise ValueError, without encoding it all, if it has far more than `bytes_max` bytes."""
        return encode_within((FORMAT, *self._body()), bytes_max, encode_into)

    def to_bytes(self) -> bytes:
        """Return the whole operation as bytes."""
        return encode((FORMAT, self.replica_id, self.counter, self.others.to_dict(), *self._body()))

    @staticmethod
    def from_bytes(data: bytes) -> Operation:
        """Return the operation that `to_bytes` encoded.

        The type may be unknown here. `apply` checks whether the argument is valid for the action.

        Raises:
            MalformedOperationError: The bytes are not an operation.
        """
        whole = decode(_whole, data)
        if whole.replica_id in whole.others:
            raise MalformedOperationError("malformed: expected a vector of the other replicas only")
        others = VersionVector.wrap(whole.others) if whole.others else NOTHING_SEEN
        return _assembled(
            whole.replica_id, whole.counter, others, whole.type_name, whole.action, plain(whole.argument), whole.gap
        )

    @staticmethod
    def from_payload(payload: bytes, dot: Dot, version: VersionVector) -> Operation:
        """Return the operation whose `payload`, `dot` and `version` were stored separately.

        Raises:
            MalformedOperationError: They do not form an operation.
        """
        part = decode(_payload, payload)
        replica_id, counter = dot.replica_id, dot.counter
        if not version[replica_id] == counter > 0:  # not `expect`: writing its message would take most of the time
            raise MalformedOperationError(f"malformed: expected a version that ends with {dot}")
        others = version.without(replica_id) if len(version) > 1 else NOTHING_SEEN
        return _assembled(replica_id, counter, others, part.type_name, part.action, plain(part.argument), part.gap)

    def _body(self) -> tuple[Any, ...]:
        return (self.type_name, self.action, self.argument)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Operation):
            return NotImplemented
        return self.dot == other.dot and self.to_bytes() == other.to_bytes()

    def __ne__(self, other: object) -> bool:  # the `__ne__` of a Struct does not call `__eq__`
        return not self == other

    def __hash__(self) -> int:
        return hash((self.replica_id, self.counter))

    def __repr__(self) -> str:
        what = "" if self.argument is None else shortened(self.argument, 100)
        return (
            f"<{self.replica_id}:{self.counter} {self.type_name}.{self.action}({what}) after {self.others.to_dict()}>"
        )


def action_of(payload: bytes) -> str:
    """Return the action in the `payload` of an operation, without decoding its argument.

    Raises:
        MalformedOperationError: The bytes are not a payload.
    """
    return decode(_head, payload).action


class RebasedOperation(Operation, eq=False, gc=False):
    """An operation that has not seen some earlier operations of its own replica."""

    unseen: tuple[int, int]

    @property
    def context(self) -> CausalContext:
        """The operations that the source had seen, this one included."""
        first, last = self.unseen
        before = VersionVector({**self.others, self.replica_id: first - 1})
        return CausalContext(before, [Dot(self.replica_id, counter) for counter in range(last + 1, self.counter + 1)])

    @property
    def gap(self) -> tuple[int, int]:
        """The first and last lower counter of its own replica that it has not seen."""
        return self.unseen

    def saw(self, replica_id: str, counter: int) -> bool:
        """Return whether the operation's source had seen the operation (replica_id, counter); it saw itself."""
        if replica_id == self.replica_id and self.unseen[0] <= counter <= self.unseen[1]:
            return False
        return Operation.saw(self, replica_id, counter)

    def _body(self) -> tuple[Any, ...]:
        return (self.type_name, self.action, self.argument, self.unseen)


def _assembled(
    replica_id: str,
    counter: int,
    others: VersionVector,
    type_name: str,
    action: str,
    argument: Any,
    gap: tuple[int, int] | None,
) -> Operation:
    if gap is None:
        return Operation(replica_id, counter, others, type_name, action, argument)
    expect(gap[0] <= gap[1] < counter, "a gap below the counter")
    return RebasedOperation(replica_id, counter, others, type_name, action, argument, gap)
