"""Keeps the clocks of lists and texts rising when writers are forgotten.

The clock of an insertion is the sum of its version, and must exceed the clocks of all elements that it has seen
(`crdts.sequences.runs.sequence`). Forgetting a writer lowers the sum, but not the clocks of the remaining elements. So
a replica makes up the difference: its operations say that they have seen as many operations of the writer `LIFT`.

No log has this name, so every release that forgets keys applies such an operation like one that has seen a forgotten
writer. `LIFT` is in operations and in promised states, but never in a durable state.
"""

from crdts import Crdt, Operation, VersionVector
from crdts.across_types import forgetting

LIFT = "+"

LIFT_MAX = 2**60
"""Only a forged operation has a higher clock. Exceeding it would use up the clocks of the key."""


def lift(value: Crdt) -> None:
    """Make the next insertion into a state newer than all of its elements."""
    lacking = forgetting.highest_clock(value, value.version) - sum(value.version.values())
    if 0 < lacking <= LIFT_MAX:
        forgetting.count_as_seen(value, {LIFT: value.version[LIFT] + lacking})


def lifted(operations: list[Operation], copy: Crdt) -> list[Operation]:
    """Return the operations of a copy, changed so that they are newer than the elements that the copy began with."""
    if not operations:
        return operations
    first = operations[0]
    before = VersionVector({**first.others, first.replica_id: first.counter - 1})
    lacking = forgetting.highest_clock(copy, before) - sum(before.values())
    if not 0 < lacking <= LIFT_MAX:
        return operations
    seen = VersionVector({LIFT: before[LIFT] + lacking})
    return [operation.rebased(operation.counter, 0, operation.argument, seen) for operation in operations]
