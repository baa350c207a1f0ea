"""A vector that shares a base with others behaves like any other, and its work does not depend on the base."""

import pickle
from random import Random

import pytest

from crdts import VersionVector
from crdts.causality import large_vector, version_vector
from crdts.causality.large_vector import ADDED_MAX, KnownBases, LargeVector, compact, difference, with_difference
from crdts.causality.version_vector import LARGE


@pytest.fixture
def small_limits(monkeypatch):
    monkeypatch.setattr(version_vector, "LARGE", 3)
    for name, limit in {"LARGE": 3, "CHANGES_MAX": 3, "ADDED_MAX": 1, "AHEAD_MAX": 2}.items():
        monkeypatch.setattr(large_vector, name, limit)


def plain(vector):
    return VersionVector(vector.items())


@pytest.mark.parametrize("seed", range(10))
def test_all_results_equal_those_of_plain_vectors(small_limits, seed):
    random, known = Random(seed), KnownBases(str)
    vectors = [VersionVector(), compact(VersionVector(dict.fromkeys("abcd", 1)))]
    for _ in range(200):
        one, other = random.choices(vectors[:1] + vectors[-8:], k=2)
        name = random.choice("abcdefgh")
        for method in ("descends", "beyond", "merge", "meet", "compare", "__eq__"):
            assert getattr(one, method)(other) == getattr(plain(one), method)(plain(other))
        assert (hash(one), len(one), name in one) == (hash(plain(one)), len(plain(one)), name in plain(one))
        raised, arrived = one.raised({name: one[name] + 1}), known.vector_of(dict(one.items()))
        assert raised.to_dict() == one.increment(name).to_dict()
        assert arrived.to_dict() == one.to_dict()
        assert pickle.loads(pickle.dumps(one)) == one
        made = [raised, compact(raised), arrived, one.merge(other), one.meet(other), one.without(name), plain(one)]
        restored = with_difference(other, difference(one, other))
        assert restored.to_dict() == one.to_dict()
        vectors.append(random.choice([*made, restored]))


def test_ids_that_a_known_base_lacks_are_checked():
    checked, counters = [], {str(number): 1 for number in range(LARGE)}
    known = KnownBases(checked.append)
    first = known.vector_of(counters)
    second = known.vector_of({**counters, "new": 1})
    assert isinstance(second, LargeVector)
    assert second.base is first.base
    assert checked == [*counters, "new"]


def devices():
    return compact(VersionVector({f"device-{number}": 1 for number in range(LARGE)}))


def test_a_vector_that_catches_up_with_another_one_becomes_that_object():
    ours = devices().raised({"device-1": 2, "device-2": 2})
    theirs = compact(plain(devices()).increment("device-1"))
    assert theirs.base is not ours.base
    assert theirs.merge(VersionVector({"device-2": 2})) is ours


def test_vectors_with_one_hash_are_not_taken_for_equal(monkeypatch):
    monkeypatch.setattr(LargeVector, "__hash__", lambda _: 0)
    one = compact(plain(devices()).increment("device-1"))
    other = compact(plain(devices()).increment("device-2"))
    assert (one["device-2"], other["device-2"]) == (1, 2)


def test_the_vectors_of_concurrent_writers_have_different_hashes():
    common = devices()
    assert len({hash(common.raised({name: 2})) for name in common}) == LARGE


def test_ended_logs_do_not_gather_among_the_changes():
    vector = devices()
    for number in range(100):
        vector = vector.raised({f"pod-{number}": 1})
        assert len(vector.changes) <= ADDED_MAX
