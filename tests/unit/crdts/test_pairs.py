"""Large maps are encoded to the same bytes as dictionaries, and decoded again."""

import msgspec
import pytest

from crdts import ORSet
from crdts.causality.pairs import Pairs, as_array, encode_pairs
from crdts.errors import MalformedOperationError

SIZES = [0, 1, 7, 8, 15, 16, 8_191, 8_192, 8_199, 8_200, 32_767, 32_768, 65_535, 65_536]


@pytest.mark.parametrize("size", SIZES)
def test_pairs_are_encoded_as_a_dictionary_is(size):
    plain = {f"key {number}": number for number in range(size)}

    encoded = bytes(encode_pairs(Pairs(plain, plain.values())))

    assert encoded == msgspec.msgpack.encode(plain)
    assert encoded == bytes(encode_pairs(Pairs(plain, plain.values(), convert_usual=iter)))
    array = as_array(memoryview(encoded))
    assert (array is None) == (size < 16)
    assert array is None or msgspec.msgpack.decode(array) == [part for pair in plain.items() for part in pair]


def test_a_large_set_of_one_replica_is_encoded_if_an_element_has_two_dots():
    letters = ORSet("a")
    for number in range(9_000):
        letters.add(f"letter {number}")
    beside = letters.copy().add("twice")
    letters.add("twice")
    letters.adopt([beside])

    *_, dots = msgspec.msgpack.decode(letters.to_bytes())

    assert dots == {**{f"letter {number}": number + 1 for number in range(9_000)}, "twice": [9_001, 9_002]}


def test_pairs_behave_as_a_dictionary():
    pairs = Pairs(["a", "b"], [1, 2], lambda values: [10 * value for value in values])

    assert pairs == {"a": 10, "b": 20} == dict(pairs)
    assert pairs == Pairs(["b", "a"], [20, 10])
    assert pairs != Pairs(["a", "b"], [1, 2])
    assert (pairs["b"], list(pairs), len(pairs), list(pairs.items())) == (20, ["a", "b"], 2, [("a", 10), ("b", 20)])


@pytest.mark.slow
@pytest.mark.parametrize("size", SIZES)
def test_sets_of_every_size_come_back(size):
    letters = ORSet("a")
    for number in range(size):
        letters.add(f"letter {number}")
    one = ORSet.from_bytes(letters.to_bytes(), "b")
    assert one == letters

    one.add(3)  # an element that is not a str, from a second replica
    letters.add("letter 0")
    one.merge(letters)

    assert ORSet.from_bytes(one.to_bytes(), "c") == one


@pytest.mark.parametrize(
    ("dots", "expected"),
    [
        (dict.fromkeys(map(str, range(20)), 0), "a dot that the version has seen|dots that the version has seen"),
        (dict.fromkeys(map(str, range(20)), 21), "dots that the version has seen"),
        (dict.fromkeys(map(str, range(20)), 2**64 - 1), "dots that the version has seen"),
        (dict.fromkeys(map(str, range(20)), True), "a dot"),
        (dict.fromkeys(map(str, range(20)), -1), "dots that the version has seen"),
        (dict.fromkeys(map(float, range(20)), 1), "an element in its canonical form"),
        (list(range(20)), "a map from keys to dots"),
    ],
)
def test_a_large_set_with_impossible_dots_is_refused(dots, expected):
    state = msgspec.msgpack.encode((1, "ORSet", {"a": 20}, False, dots))
    with pytest.raises(MalformedOperationError, match=expected):
        ORSet.from_bytes(state, "b")


def test_a_large_set_that_is_cut_short_or_has_no_utf8_is_refused():
    letters = ORSet("a")
    for number in range(20):
        letters.add(f"letter {number}")
    whole = letters.to_bytes()
    for damaged in (whole[:-1], whole + b"\0", whole.replace(b"letter 7", b"letter \xff")):
        with pytest.raises(MalformedOperationError):
            ORSet.from_bytes(damaged, "b")
