"""How changes of keys say that writers are forgotten, and where a writer goes on; see `writes/forgetting.py`.

An *ending* is how far a writer had come: its last counter and, in a counter CRDT, its totals.

The operation `FORGET` is alone in its change, and its argument is {writer: [counter, total, …]}. The metadata of a
change has these entries, where they apply:

    "forgets": true         the change is the operation `FORGET`
    "retires": true         only from 0.2.4: it forgets ended logs of a living key
    "anew": true            all earlier operations of its writer on this key are forgotten
    "totals": [total, …]    in a counter: the writer's totals before the change, unless all are 0
"""

from collections.abc import Mapping
from typing import Any
from zlib import crc32

import msgspec

from calliope.stores.versioned import Item, Versioned
from crdts import CrdtError, Dot, Operation, VersionVector
from crdts.across_types.forgetting import Ending
from crdts.causality.version_vector import NOTHING_SEEN
from crdts.causality.wire import check_replica_id, decode_integer, encode_integer, expect
from replication.keys.states.short_contexts import SHORT

FORGET = "calliope:forget"
FORGETS = "forgets"
RETIRES = "retires"
ANEW = "anew"
TOTALS = "totals"

RESUMES = "resumes"
"""Marks a change that continues operations which are forgotten here. It is never in a log, only in changes that were
set aside."""

NO_WRITER = "~"

COUNTER_MAX = 2**53
"""No writer makes so many operations. A higher ending would use up the counters of the writer that it names."""

Endings = Mapping[str, Ending]


def forgetting(writer: str, counter: int, type_name: str, endings: Endings) -> Operation:
    """Return the operation that forgets the operations of some writers up to their endings."""
    argument = {name: (ending.counter, *map(encode_integer, ending.totals)) for name, ending in endings.items()}
    return Operation(writer, counter, NOTHING_SEEN, type_name, FORGET, argument)


def forgetting_in(change: Versioned) -> Operation:
    """Return the operation of a change that has `FORGETS` in its metadata.

    Raises:
        MalformedOperationError: the change is not valid.
    """
    expect(0 < change.counter <= COUNTER_MAX, "a counter from 1 to 2**53")
    dot = Dot(change.writer, change.counter)
    operation = Operation.from_payload(change.items[0].payload, dot, VersionVector({change.writer: change.counter}))
    expect(len(change.items) == 1 and operation.action == FORGET, "one operation that forgets")
    return operation


def change_for(key: str, type_name: str, endings: Endings) -> Versioned:
    """Return a change that forgets some writers, and itself. No replica has written it, and it is in no log."""
    counter = 1 + crc32(repr(sorted(endings.items())).encode())  # changes that are set aside need different counters
    operation = forgetting(NO_WRITER, counter, type_name, {**endings, NO_WRITER: Ending(counter)})
    return Versioned(
        key, NO_WRITER, counter, {}, 0, None, (), {FORGETS: True}, (Item(type_name, 1, operation.payload),)
    )


def left_out(key: str) -> Versioned:
    """Return a change that no replica can read. It marks a key whose state in a snapshot could not be merged."""
    return Versioned(key, NO_WRITER, 1, {}, 0, None, (), {}, (Item("calliope:left out", 1, b""),))


def endings_in(operation: Operation) -> dict[str, Ending]:
    """Return what an operation forgets.

    Raises:
        MalformedOperationError: its argument is not valid.
    """
    expect(type(operation.argument) is dict, "a map from writers to endings")
    endings = {}
    for writer, plain in operation.argument.items():
        check_replica_id(writer)
        expect(type(plain) is tuple and len(plain) > 0, "a counter and totals")
        expect(type(plain[0]) is int and 0 < plain[0] <= COUNTER_MAX, "a counter from 1 to 2**53")
        endings[writer] = Ending(plain[0], _totals_in(plain[1:]))
    return endings


def forgets_itself(operation: Operation, endings: Endings) -> bool:
    """Return whether an operation that forgets is among the forgotten ones. It then depends on no other operation."""
    own = endings.get(operation.replica_id)
    return own is not None and own.counter >= operation.counter


def leaves_nothing(change: Versioned) -> bool:
    """Return whether a change is a valid operation that forgets itself."""
    try:
        return FORGETS in change.metadata and forgets_itself(operation := forgetting_in(change), endings_in(operation))
    except CrdtError:
        return False


def metadata_after(ending: Ending, *, is_anew: bool) -> dict[str, Any]:
    """Return the metadata of a change that follows an ending of its writer."""
    metadata: dict[str, Any] = {ANEW: True} if is_anew else {}
    if any(ending.totals):
        metadata[TOTALS] = list(map(encode_integer, ending.totals))
    return metadata


def as_resuming(change: Versioned) -> Versioned:
    """Return a change with the note that the earlier operations of its writer are forgotten."""
    if ANEW in change.metadata:
        return change
    return msgspec.structs.replace(change, metadata={**change.metadata, RESUMES: True})


def rest_after(change: Versioned, ending: Ending) -> Versioned | None:
    """Return what is left of a change once its writer is forgotten up to an ending, or None."""
    skipped = ending.counter + 1 - change.counter
    if skipped <= 0:
        return change if skipped else as_resuming(change)
    if FORGETS in change.metadata:
        try:
            operation = forgetting_in(change)
            endings = endings_in(operation)
        except CrdtError:
            return None
        return (
            change if forgets_itself(operation, endings) else change_for(change.stream_id, operation.type_name, endings)
        )
    if skipped >= len(change.items):
        return None
    metadata = metadata_after(ending, is_anew=True) | ({SHORT: True} if SHORT in change.metadata else {})
    return msgspec.structs.replace(change, counter=ending.counter + 1, items=change.items[skipped:], metadata=metadata)


def ending_before(change: Versioned) -> Ending:
    """Return how far the writer of a change had come before it.

    Raises:
        MalformedOperationError: the metadata is not valid.
    """
    expect(1 < change.counter <= COUNTER_MAX, "a counter from 2 to 2**53")
    return Ending(change.counter - 1, _totals_in(change.metadata.get(TOTALS, ())))


def _totals_in(plain: Any) -> tuple[int, ...]:
    expect(isinstance(plain, list | tuple), "a list of totals")
    totals = tuple(map(decode_integer, plain))
    expect(all(0 <= total < 2**120 for total in totals), "totals from 0 to 2**120")
    return totals
