"""Positions: there is always one between two others, it stays short, and concurrent series do not interleave."""

from itertools import groupby, product
from random import Random

import pytest

from crdts import Tree
from crdts.tree.fractions import fraction_between
from crdts.tree.positions import check_position


def test_there_is_a_fraction_between_any_two_that_bytes_can_spell():
    last_bytes = [bytes([byte]) for byte in range(2, 256, 2)]
    longer = [bytes(first) + last for first in [(1,), (85,), (255,), (1, 1), (255, 255)] for last in last_bytes[::9]]
    fractions = sorted(last_bytes + longer)
    for lower, upper in zip([b"", *fractions], [*fractions, b""], strict=True):
        between = fraction_between(lower, upper)
        assert lower < between < (upper or b"\xff" * 99)
        check_position(between + b"ab" + between)


ORDERS = {
    "at the end": (lambda count: count, 8),
    "at the start": (lambda count: 0, 8),
    "after the first": (lambda count: min(count, 1), 8),
    "before the last": (lambda count: max(count - 1, 0), 8),
    "in the middle": (lambda count: count // 2, 50),
    "in the middle, two on each side in turn": (lambda count: count // 4 * 2 + max(count % 4 - 2, 0), 72),
}


@pytest.mark.parametrize(("index_for", "bytes_max"), ORDERS.values(), ids=ORDERS)
@pytest.mark.slow
def test_positions_stay_short(index_for, bytes_max):
    tree, wanted = Tree("a"), []
    for count in range(300):
        position = tree.add(str(count), None, index_for(count)).argument[3]
        wanted.insert(index_for(count), str(count))
        assert len(position) <= bytes_max
    assert list(tree) == wanted


@pytest.mark.slow
@pytest.mark.parametrize("writers", ["a", "ab", "abc"])
def test_a_thousand_additions_in_the_middle_take_less_than_100_kb(writers):
    trees = [Tree(name) for name in writers]
    for number in range(1_000):
        operation = trees[number % len(trees)].add(f"n{number:05}", None, number // 2)
        for tree in trees:
            tree.apply(operation)
    assert len(trees[0].to_bytes()) < 100_000


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_a_node_gets_its_index_also_between_nodes_to_which_copies_gave_one_position(seed):
    random, tree = Random(seed), Tree("a")
    for number in range(60):
        index = random.randint(0, len(tree))
        if random.random() < 0.3:
            copies = [tree.copy() for _ in range(3)]
            for letter, copy in zip("xyz", copies, strict=True):
                tree.adopt([copy.add(f"{letter}{number}", None, index)])
        else:
            writer, wanted = tree.copy(random.choice("abc")), list(tree)
            tree.apply(writer.add(str(number), None, index))
            wanted.insert(index, str(number))
            assert list(tree) == wanted


@pytest.mark.parametrize(("index", "owners"), list(product(range(3), ["aa", "ab", "ba", "zz"])))
def test_series_that_replicas_add_at_one_place_do_not_interleave(index, owners):
    base = Tree("-")
    for number, owner in enumerate(owners):
        base.apply(base.copy(owner).add(str(number)))
    merged = base.copy()
    for name in "abc":
        tree = base.copy(name)
        for number in range(5):
            tree.add(f"{name}{number}", None, index + number)
        merged.merge(tree)
    series = [list(nodes) for _, nodes in groupby(list(merged)[index : index + 15], lambda node: node[0])]
    assert sorted(series) == [[f"{name}{number}" for number in range(5)] for name in "abc"]
