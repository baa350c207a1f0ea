"""The first updates of an `ORMap`, without the map: from contents to operations, and on to the bytes of the state.

One writer fills new keys of an empty map, each with one operation. Nothing is concurrent to these operations, and they
replace nothing, so the state only lists their contents with their dots. Every new record begins in this way. To build
its map only to encode it would take most of the time of an import.

So this module repeats the byte forms of the types in `_DUMPS`, and declines all other types. If one of these forms
changes, `tests/property/records/test_first_updates.py` fails.

Invariant: `first_state` returns None, or exactly what `apply` and `to_bytes` give. So it declines what `apply` refuses.
Invariant: `first_operations` raises, or returns exactly what `ORMap.update` prepares.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, Any, Literal, NamedTuple

import msgspec

from crdts.causality.encoded_value import from_extension
from crdts.causality.operation import Operation
from crdts.causality.version_vector import COUNTER_MAX, NOTHING_SEEN
from crdts.causality.wire import FORMAT, Format, encode, expect, plain
from crdts.counters.plain import PNCounter, checked_amount
from crdts.crdt import Crdt
from crdts.crdt_type import are_registered
from crdts.elements import check_value, freeze
from crdts.errors import MalformedOperationError
from crdts.maps.lww_map import LWWMap
from crdts.maps.or_map import ORMap
from crdts.sequences.rga import RGA
from crdts.sequences.runs.codec import BY_OFFSETS, ON_START, RIGHT, UNSETTLED
from crdts.sequences.text import Text
from crdts.sets import ORSet

_Amount = Annotated[int, msgspec.Meta(ge=1, le=COUNTER_MAX)]
_Time = _Amount | Annotated[float, msgspec.Meta(ge=0, lt=1e18)]
_Item = str | int | tuple[str]
_Characters = Annotated[str, msgspec.Meta(min_length=1)]
_Actions = list[tuple[str, Any]]

_NEVER_REFUSED = frozenset({str, int, bool, type(None)})
"""A map accepts every value of these types that msgpack can encode."""

_AT_START = UNSETTLED | RIGHT | ON_START
"""The marks of the first run of a list or a text; see `crdts.sequences.runs.codec`."""


def _reader(form: Any) -> Callable[[Any], Any]:
    return msgspec.msgpack.Decoder(form, ext_hook=from_extension).decode


# These forms are narrower than what `apply` accepts. They stand in for its checks, and run in C.
_read_update = _reader(tuple[Format, Literal["ORMap"], Literal["update"], tuple[str, str, msgspec.Raw]])
_read_assignments = _reader(list[tuple[Literal["assign"], tuple[str, _Time, Any]]])
_read_additions = _reader(list[tuple[Literal["add"], _Item]])
_read_appends = _reader(list[tuple[Literal["insert"], tuple[tuple[_Item] | int, ...]]])
_read_insertion = _reader(tuple[tuple[Literal["insert"], tuple[_Characters, Literal[1]]]])
_read_count = _reader(tuple[tuple[Literal["increment", "decrement"], _Amount]])


def first_state(writer: str, counter: int, payloads: Sequence[bytes]) -> bytes | None:
    """Return the state of an empty map after some operations, or None if they need the map.

    Args:
        writer: Their replica. They have seen no other one.
        counter: The counter of the first. The writer's earlier operations are forgotten.
        payloads: The `Operation.payload` of each.
    """
    if not are_registered(_OWN_TYPES):
        return None
    parts = {}
    try:
        for dot, payload in enumerate(payloads, counter):  # with one writer, a stored dot is its counter
            _, _, _, (key, type_name, actions) = _read_update(payload)
            parts[key] = {type_name: (dot, _DUMPS[type_name](actions, dot))}
    except MalformedOperationError, LookupError, RecursionError, TypeError, ValueError:
        return None
    if len(parts) != len(payloads):  # a key was updated twice
        return None
    version, is_stable = {writer: counter + len(payloads) - 1}, False
    return encode((FORMAT, "ORMap", version, is_stable, parts))


def _dump_map(actions: msgspec.Raw, dot: int) -> Any:
    dump = {}
    for _, (key, time, value) in _read_assignments(actions):
        if type(value) not in _NEVER_REFUSED:
            check_value(plain(value))
        dump[key] = {dot: (time, value)}
    return dump


def _dump_set(actions: msgspec.Raw, dot: int) -> Any:
    return {element: dot for _, element in _read_additions(actions)}


def _dump_list(actions: msgspec.Raw, dot: int) -> Any:
    found = _read_appends(actions)
    items = [item for _, ((item,), *_) in found]
    expect(bool(items) and found == _appends(items, dot), "items that were appended one by one")
    # The first element is a run of its own, and the others hang on it. The clock of a lone writer is its counter.
    runs: list[Any] = [(_AT_START, dot, items[:1], dot)]
    if len(items) > 1:
        runs.append((BY_OFFSETS | UNSETTLED | RIGHT, dot, items[1:], 1, dot, dot, 0))
    return runs


def _dump_text(actions: msgspec.Raw, dot: int) -> Any:
    [(_, (text, _))] = _read_insertion(actions)
    return [(_AT_START | BY_OFFSETS, dot, text, 0, dot) if len(text) > 1 else (_AT_START, dot, text, dot)]


def _dump_counter(actions: msgspec.Raw, dot: int) -> Any:
    [(action, amount)] = _read_count(actions)
    return {dot: amount if action == "increment" else -amount}


def _appends(items: Sequence[_Item], counter: int) -> _Actions:
    """Return the actions that append items to an empty list; see `crdts.sequences.runs.arguments`."""
    parents = [(), (counter,), *[(counter, offset) for offset in range(1, len(items))]]
    return [("insert", ((item,), 2 * offset + 1, *parents[offset])) for offset, item in enumerate(items)]


_DUMPS = {"LWWMap": _dump_map, "ORSet": _dump_set, "RGA": _dump_list, "Text": _dump_text, "PNCounter": _dump_counter}
_OWN_TYPES = {each.type_name: each for each in (ORMap, LWWMap, ORSet, RGA, Text, PNCounter)}


CONTENTS: Mapping[type[Crdt], type] = {LWWMap: dict, ORSet: list, RGA: list, Text: str, PNCounter: int}
"""The types that `first_operations` can fill, each with the type of its content."""


class Filling(NamedTuple):
    """The first update of one key of a map.

    Attributes:
        key: The key.
        crdt: The type of its value; one of `CONTENTS`.
        content: What the value gets; never empty. A dict has str keys. A list has strs, ints and tuples of one str.
    """

    key: str
    crdt: type[Crdt]
    content: Any


def first_operations(fillings: Sequence[Filling], time: float | None, writer: str, counter: int) -> list[Operation]:
    """Return the operations that fill keys of an empty map, from a counter on. Encoding them checks texts and ints.

    Raises:
        TypeError, ValueError: A content cannot be stored.
    """
    timestamp = 1 if time is None else time  # without a clock, a map counts its writes
    operations = []
    for dot, (key, crdt, content) in enumerate(fillings, counter):
        argument = key, crdt.type_name, tuple(_actions(crdt, content, dot, timestamp))
        operations.append(Operation(writer, dot, NOTHING_SEEN, "ORMap", "update", argument))
    return operations


def _actions(crdt: type[Crdt], content: Any, counter: int, timestamp: float) -> _Actions:
    if crdt is LWWMap:
        return [
            ("assign", (key, timestamp, value if type(value) in _NEVER_REFUSED else freeze(value)))
            for key, value in content.items()
        ]
    if crdt is Text:
        return [("insert", (content, 1))]
    if crdt is RGA:
        return _appends(content, counter)
    if crdt is ORSet:
        return [("add", element) for element in dict.fromkeys(content)]
    if crdt is PNCounter:
        return [("increment" if content > 0 else "decrement", checked_amount(abs(content)))]
    raise TypeError(f"a {crdt.type_name} can be filled only in its map")
