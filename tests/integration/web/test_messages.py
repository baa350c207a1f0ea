"""The messages between workers keep the bytes that workers of the last release send and expect."""

import msgpack
import pytest

from replication.asgi.messages import (
    ChangedValue,
    KeyUnreadable,
    KeyUpdated,
    PlacedValue,
    PresentEnded,
    WholeValue,
    feed_item,
    sent_value,
)

WHOLE = WholeValue(type_name="T", content=b"s", log_id="a")
PLACED = PlacedValue(type_name="T", content=b"s", log_id="a", place=(b"t", 2))
CHANGED = ChangedValue(type_name="T", content=(b"o",), log_id="a", place=(b"t", 2), version={"a": 1})
UPDATED = KeyUpdated(key="k", value=WHOLE, origin=None, is_deleted=False)


@pytest.mark.parametrize(
    ("message", "array", "read"),
    [
        (WHOLE, ["T", b"s", "a"], sent_value),
        (PLACED, ["T", b"s", "a", [b"t", 2]], sent_value),
        (CHANGED, ["T", [b"o"], "a", [b"t", 2], {"a": 1}], sent_value),
        (PresentEnded(), [], feed_item),
        (KeyUnreadable(key="k", type_name="T", reason="why"), ["k", "T", "why"], feed_item),
        (UPDATED, ["k", ["T", b"s", "a"], None, False], feed_item),
    ],
)
def test_a_message_travels_as_a_bare_array_and_gets_its_type_back(message, array, read):
    sent = msgpack.packb(message)
    assert sent == msgpack.packb(array)
    assert repr(read(msgpack.unpackb(sent, use_list=False))) == repr(message)
