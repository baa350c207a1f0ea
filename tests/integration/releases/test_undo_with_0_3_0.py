"""0.3.0 applies an undo with the same result. Its own undos are the same bytes as typing."""

import pickle
import subprocess
import sys
from random import Random

import pytest

import crdts
from tests.property.undo_stories import KINDS, concurrent_story, story_with_any_delivery

pytestmark = [pytest.mark.slow, pytest.mark.releases("0.3.0")]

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
        neighbours, _, _ = concurrent_story(Random(seed), kind, tidies=seed >= 2 * len(KINDS))
        for person in (neighbours[0], story_with_any_delivery(Random(seed), kind)[0]):
            stories.append((person.value.type_name, [operation.to_bytes() for operation in person.log]))
            expected.append((person.value.value, person.value.value))
    tasks, log = crdts.ORList("ana"), []
    tasks.listen(lambda operation: log.append(operation.to_bytes()))
    history = crdts.UndoHistory(tasks)
    tasks.append(crdts.Text, lambda text: text.set("a"))
    with history.step():
        tasks.clear()
    tasks.tidy(tasks.version)
    history.undo()  # it creates the order of the list by an operation of its own
    stories.append(("ORList", log))
    expected.append((["a"], ["a"]))
    cart, counts = crdts.ORMap("ana"), []
    cart.listen(lambda operation: counts.append(operation.to_bytes()))
    history = crdts.UndoHistory(cart)
    for change in (lambda count: count.increment(2**63 - 2), crdts.PNCounter.increment, crdts.PNCounter.clear):
        with history.step():
            cart.update("n", crdts.PNCounter, change)
    history.undo()
    history.undo()
    stories.append(("ORMap", counts))
    expected.append(({"n": 2**63 - 2},) * 2)
    command = [sys.executable, "-c", APPLY]
    done = subprocess.run(command, input=pickle.dumps(stories), cwd=old, stdout=subprocess.PIPE, check=True)
    source, states = pickle.loads(done.stdout)
    assert source.startswith(str(old))
    assert states == expected


UNDO = """
import itertools, pickle, sys, crdts
stories = []
for type_name, deleting, undoing, is_concurrent in itertools.product(
    ["Text", "RGA"], itertools.permutations(range(3)), itertools.permutations(range(3)), [False, True]
):
    values = [getattr(crdts, type_name)(name) for name in "xyz"]
    histories, log = [crdts.UndoHistory(value) for value in values], []
    def send(person, operations):
        for operation in operations:
            log.append(operation.to_bytes())
            for value in values:
                if value is not values[person]:
                    value.apply(operation)
    send(0, [values[0].insert(index, letter) for index, letter in enumerate("abcd")])
    for person in deleting:
        with histories[person].step() as operations:
            values[person].delete(values[person].value.index("bcd"[person]))
        send(person, operations)
    before, undos = list(log), []
    for person in undoing:
        operations = histories[person].undo()
        undos.append((person, values[person].value.index("bcd"[person]), [each.to_bytes() for each in operations]))
        if not is_concurrent:
            send(person, operations)
    stories.append((type_name, is_concurrent, before, undos))
pickle.dump((crdts.__file__, stories), sys.stdout.buffer)
"""


def test_an_undo_of_0_3_0_is_the_same_bytes_as_typing_so_no_replica_can_notice_a_swap(old, caplog):
    done = subprocess.run([sys.executable, "-c", UNDO], cwd=old, stdout=subprocess.PIPE, check=True)
    source, stories = pickle.loads(done.stdout)
    assert source.startswith(str(old))
    results = set()
    for type_name, is_concurrent, before, undos in stories:
        log, merged = list(before), getattr(crdts, type_name)("reader")
        for person, index, sent in undos:
            typist = getattr(crdts, type_name)("xyz"[person])
            for operation in before if is_concurrent else log:
                typist.apply(crdts.Operation.from_bytes(operation))
            assert [typist.insert(index, "bcd"[person]).to_bytes()] == sent
            log += sent
        for operation in log:
            merged.apply(crdts.Operation.from_bytes(operation))
        results.add((is_concurrent, "".join(merged.value)))
    assert {is_concurrent for is_concurrent, text in results if text != "abcd"} == {False, True}  # swaps are among them
    assert not caplog.records  # a person who cuts and pastes to swap two words gets no warning
