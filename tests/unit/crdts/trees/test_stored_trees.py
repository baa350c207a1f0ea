"""The stored samples of a `Tree` and a `RichText` keep their meaning."""

import json

import pytest

from crdts import Operation, RichText, Tree
from tests.data.stored.write_trees import SAMPLE


@pytest.mark.parametrize("crdt_type", [Tree, RichText])
def test_the_stored_operations_give_the_stored_state_and_value(crdt_type):
    sample = json.loads(SAMPLE.read_text())[crdt_type.__name__]
    replayed, read = crdt_type("reader"), crdt_type.from_bytes(bytes.fromhex(sample["state"]), "reader")
    operations = [Operation.from_bytes(bytes.fromhex(each)) for each in sample["operations"]]
    for operation in operations:
        replayed.apply(operation)
    assert {operation.action for operation in operations} >= crdt_type._actions.keys()
    assert replayed.value == read.value == sample["value"]
    assert replayed == read
