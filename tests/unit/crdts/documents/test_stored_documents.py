"""The stored samples of a `Json` keep their meaning, and malformed operations are refused."""

import json

import pytest

from crdts import Json, MalformedOperationError, Operation, ORMap, VersionVector
from crdts.json_document.atomic import atomic_content
from replication.records import form
from replication.records.fields import fields_of
from tests.data.stored.write_atomic_values import Route
from tests.data.stored.write_json_documents import DEFAULTS, SAMPLE, Plan, samples
from tests.helpers.samples import for_each_sample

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


def test_a_document_without_atomic_values_is_written_as_before_they_existed():
    written, of_0_8_0 = samples(), json.loads((SAMPLE.parent / "3903f95" / SAMPLE.name).read_text())
    assert written["Json"]["operations"] == of_0_8_0["Json"]["operations"]
    assert written["record"] == of_0_8_0["record"]


@for_each_sample("atomic-values-1.json")
def test_stored_atomic_values_are_read_and_stay_atomic(sample):
    document, record = map(json.loads(sample.read_text()).get, ("Json", "record"))
    replayed, read = Json("reader"), Json.from_bytes(bytes.fromhex(document["state"]), "reader")
    for operation in document["operations"]:
        replayed.apply(Operation.from_bytes(bytes.fromhex(operation)))
    assert repr(replayed.value) == repr(read.value) == document["value"]
    assert read._view().atomic.keys() == {"$~/period", "$~/selection", "$~/window"}
    assert form.read(fields_of(Route), ORMap.from_bytes(bytes.fromhex(record["state"]), "reader")) == record["value"]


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
        (((0, "$~", (None, b"\x90")),), ()),
        (((0, "$~", (atomic_content([])[0], b"\x91")),), ()),
        (((0, "$~", atomic_content({1: 2})),), ()),
        ((), (("update", ("name", "ORSet", ())),)),
        ((), (("remove", 1),)),
        ((), (("clear", None),)),
    ],
)
def test_an_operation_outside_the_format_is_refused(changes, on_texts):
    with pytest.raises(MalformedOperationError):
        Json("b").apply(Operation("a", 1, VersionVector(), "crdts.Json", "set", (0, changes, on_texts)))
