"""The stored samples of a `Json` keep their meaning, and malformed operations are refused."""

import json

import pytest

from crdts import Json, MalformedOperationError, Operation, ORMap, VersionVector
from replication.records import form
from replication.records.fields import fields_of
from tests.data.stored.write_json_documents import DEFAULTS, SAMPLE, Plan

STORED = json.loads(SAMPLE.read_text())
OPERATIONS = [Operation.from_bytes(bytes.fromhex(each)) for each in STORED["Json"]["operations"]]


def test_the_stored_operations_give_the_stored_state_and_value():
    replayed, read = Json("reader"), Json.from_bytes(bytes.fromhex(STORED["Json"]["state"]), "reader")
    for operation in OPERATIONS:
        replayed.apply(operation)
    assert {operation.action for operation in OPERATIONS} == Json._actions.keys()
    assert repr(replayed.value) == repr(read.value) == STORED["Json"]["value"]
    assert replayed == read


def test_defaults_get_the_names_and_positions_of_the_stored_ones():
    """Otherwise the lists of two releases that save the same defaults would be doubled."""
    assert Json("phone").set(DEFAULTS, text=["notes"]).argument[:2] == OPERATIONS[2].argument[:2]


def test_the_stored_record_has_its_value():
    record = ORMap.from_bytes(bytes.fromhex(STORED["record"]["state"]), "reader")
    assert form.read(fields_of(Plan), record) == STORED["record"]["value"]


@pytest.mark.parametrize(
    ("changes", "on_texts"),
    [
        (((0, "a", 1),), ()),
        (((0, "$~/~3", 1),), ()),
        (((0, "$~" + "/a" * 33, 1),), ()),
        (((256, "$~", 1),), ()),
        (((0, "$~/#a/#", b""),), ()),
        (((0, "$~", {"a": 1}),), ()),
        (((0, "$~", (1,)),), ()),
        ((), (("update", ("name", "ORSet", ())),)),
        ((), (("remove", 1),)),
        ((), (("clear", None),)),
    ],
)
def test_an_operation_outside_the_format_is_refused(changes, on_texts):
    with pytest.raises(MalformedOperationError):
        Json("b").apply(Operation("a", 1, VersionVector(), "crdts.Json", "set", (0, changes, on_texts)))
