"""The state of a counter after the first counts of one writer, without the counter.

A new replica of many counters would spend most of its time on building each one only to encode it.

Invariant: `first_state` returns None, or exactly what `apply` and `to_bytes` give. So it declines what `apply` refuses.
"""

from collections.abc import Sequence
from typing import Annotated, Literal

import msgspec

from crdts.causality.version_vector import COUNTER_MAX
from crdts.causality.wire import FORMAT, Format, encode
from crdts.counters.plain import GCounter, PNCounter
from crdts.counters.totals import Totals
from crdts.crdt_type import are_registered

_OWN_TYPES = {each.type_name: each for each in (GCounter, PNCounter)}
_ACTIONS = {"GCounter": ("increment",), "PNCounter": ("increment", "decrement")}

_Amount = Annotated[int, msgspec.Meta(ge=0, le=COUNTER_MAX)]
_read_count = msgspec.msgpack.Decoder(tuple[Format, str, Literal["increment", "decrement"], _Amount]).decode


def first_state(type_name: str, writer: str, counter: int, payloads: Sequence[bytes]) -> bytes | None:
    """Return the state of an empty counter after some operations, or None if they need the counter.

    Args:
        type_name: "GCounter" or "PNCounter".
        writer: The replica of the operations. They have seen no other one.
        counter: The counter of the first. The writer's earlier operations are forgotten.
        payloads: The `Operation.payload` of each.
    """
    if not are_registered(_OWN_TYPES):
        return None
    totals = {action: Totals() for action in _ACTIONS[type_name]}
    for payload in payloads:
        try:
            _, named_type, action, amount = _read_count(payload)
        except ValueError:
            return None
        if named_type != type_name or action not in totals:
            return None
        totals[action].own += amount
    dumps = [each.dump(writer) for each in totals.values()]
    version, is_stable = {writer: counter + len(payloads) - 1}, False
    return encode((FORMAT, type_name, version, is_stable, dumps if type_name == "PNCounter" else dumps[0]))
