"""Replicas edit a text, mostly at its ends, and tidy what all of them have seen. No two characters ever swap places."""

from itertools import combinations, count
from random import Random

import pytest

from crdts import Text, VersionVector


class Editors:
    """Three replicas that exchange operations or states at random."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.replicas = [Text(name) for name in "abc"]
        self.operations = []
        self.characters = map(chr, count(0x100))
        self.ordered = set()
        self.appends = self.random.choice([0.0, 0.5, 1.0])  # the share of edits that treat the text as a queue
        self.strays = self.random.choice([0.0, 0.1, 0.5])  # the share of edits at any place

    def step(self):
        replica = self.random.choice(self.replicas)
        self.random.choice([self.edit, self.edit, self.receive, self.merge, self.tidy])(replica)
        for before, after in combinations(replica.value, 2):
            assert (after, before) not in self.ordered
            self.ordered.add((before, after))

    def edit(self, replica):
        length, random = len(replica), self.random
        is_stray, appends = random.random() < self.strays, random.random() < self.appends
        if length > random.randrange(6):
            deleted = random.randint(1, min(length, 2))
            place = random.randint(0, length - deleted) if is_stray else 0 if appends else length - deleted
            self.operations.append(replica.delete(place, deleted))
        else:
            place = random.randint(0, length) if is_stray else length if appends else 0
            text = "".join(next(self.characters) for _ in range(random.choice([1, 1, 3])))
            self.operations.append(replica.insert(place, text))

    def receive(self, replica):
        for operation in self.operations:
            if operation.counter > replica.version[operation.replica_id]:
                value = replica.value
                replica.apply(operation)
                assert operation.action != "tidy" or replica.value == value

    def merge(self, replica):
        replica.merge(Text.from_bytes(self.random.choice(self.replicas).to_bytes(), "reader"))

    def tidy(self, replica):
        self.receive(replica)  # so the replica has everything that is concurrent to what all have seen
        held = VersionVector({name: min(each.version[name] for each in self.replicas) for name in "abc"})
        value = replica.value
        operation = replica.tidy(held, most=self.random.choice([1, 2, 1000]))
        assert replica.value == value
        if operation is not None:
            self.operations.append(operation)


@pytest.mark.parametrize("stories", [15, pytest.param(500, marks=pytest.mark.soak)])
def test_tidying_what_all_replicas_have_seen_keeps_the_order(stories):
    for seed in range(stories):
        editors = Editors(seed)
        for _ in range(150):
            editors.step()
        for replica in editors.replicas:
            editors.receive(replica)
        first, second, third = editors.replicas
        assert first == second == third, f"seed {seed}"
