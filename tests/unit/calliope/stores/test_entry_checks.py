"""The changes of a received entry are checked together, and one bad change among good ones is found."""

import pytest
from msgspec.structs import replace

from calliope.stores.replica.entry_checks import MalformedEntryError, checked_changes
from calliope.stores.versioned import Item, Versioned, log_entry

ITEM = Item("Noted", 1, b"\x01")
GOOD = Versioned("notes", "a~1", 5, {}, 5, None, (), {}, (ITEM,))


@pytest.mark.parametrize(
    ("fault", "named"),
    [
        ({"stream_id": ""}, "stream_id"),
        ({"writer": ""}, "the writer"),
        ({"counter": 0}, "the counter"),
        ({"counter": 2**63 - 1}, "the counter"),
        ({"timestamp": -1}, "the time"),
        ({"tags": ("b", "a")}, "not sorted"),
        ({"items": ()}, "the number of its events"),
        ({"items": (ITEM, Item("", 1, b"\x01"))}, "the type"),
        ({"items": (ITEM, Item("Noted", 0, b"\x01"))}, "the schema version"),
        ({"items": (Item("Noted", 1, b"\x91"),)}, "exactly one msgpack value"),
    ],
)
def test_a_bad_change_is_found_alone_and_among_good_ones(fault, named):
    bad = replace(GOOD, **fault)
    for changes in ([bad], [GOOD, bad, GOOD]):
        with pytest.raises(MalformedEntryError, match=named):
            checked_changes(log_entry("a~1", 1, "events", changes))


def test_the_payloads_of_two_changes_do_not_complete_each_other():
    changes = [replace(GOOD, items=(Item("Noted", 1, payload),)) for payload in (b"\x91", b"\x01\x01")]
    with pytest.raises(MalformedEntryError, match="exactly one msgpack value"):
        checked_changes(log_entry("a~1", 1, "events", changes))
