"""An undo consists of operations that 0.3.0 applies with the same result."""

import pickle
import subprocess
import sys
from random import Random

import pytest

from tests.property.test_undo_order import concurrent_story
from tests.property.test_undo_places import KINDS

pytestmark = pytest.mark.slow

APPLY = """
import pickle, sys, crdts
states = []
for type_name, operations in pickle.load(sys.stdin.buffer):
    value = getattr(crdts, type_name)("old")
    for operation in operations:
        value.apply(crdts.Operation.from_bytes(operation))
    states.append((value.value, type(value).from_bytes(value.to_bytes(), "loaded").value))
pickle.dump((crdts.__file__, states), sys.stdout.buffer)
"""


def test_0_3_0_gets_the_same_values_from_undos_and_can_store_them(old):
    stories, expected = [], []
    for seed, kind in enumerate(KINDS * 5):
        people, _ = concurrent_story(Random(seed), kind, tidies=seed >= 2 * len(KINDS))
        value = people[0].value
        stories.append((value.type_name, [operation.to_bytes() for operation in people[0].log]))
        expected.append((value.value, value.value))
    command = [sys.executable, "-c", APPLY]
    done = subprocess.run(command, input=pickle.dumps(stories), cwd=old, stdout=subprocess.PIPE, check=True)
    source, states = pickle.loads(done.stdout)
    assert source.startswith(str(old))
    assert states == expected
