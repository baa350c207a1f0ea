"""The changes of a value, for each kind of value."""

import pytest

from crdts import RGA, GCounter, LWWMap, LWWRegister, ORList, ORMap, ORSet, Text
from crdts.across_types.value_changes import changes_between


def after(crdt_type, *changes):
    """Return an earlier value, and the CRDT after the last change."""
    crdt = crdt_type("a")
    for change in changes[:-1]:
        change(crdt)
    before = crdt.value
    changes[-1](crdt)
    return before, crdt


CHANGES = [
    (after(GCounter, lambda c: c.increment(2), lambda c: c.increment(3)), [((), 2, 5)]),
    (after(GCounter, lambda c: c.increment(2), lambda c: c.increment(0)), []),
    (after(LWWRegister, lambda r: r.assign(1), lambda r: r.assign(True)), [((), 1, True)]),
    (after(LWWRegister, lambda r: r.assign("ab"), lambda r: r.assign("abc")), [((), "ab", "abc")]),
    (after(ORSet, lambda s: s.add("x"), lambda s: (s.add("y"), s.remove("x"))), [((), {"x"}, {"y"})]),
    (after(ORSet, lambda s: s.add("x"), lambda s: s.add("x")), []),
    (after(Text, lambda t: t.insert(0, "abcd"), lambda t: t.set("aXbc")), [((1,), "", "X"), ((3,), "d", "")]),
    (after(RGA, lambda r: r.append("b"), lambda r: r.insert(0, "a")), [((0,), [], ["a"])]),
    (
        after(
            ORList,
            lambda items: [items.append(GCounter, lambda n, by=by: n.increment(by)) for by in (1, 2, 2, 4)],
            lambda items: (items.delete(1), items.insert(1, ORSet, lambda s: s.add("x"))),
        ),
        [((1,), [2], [{"x"}])],
    ),
    (
        after(ORList, lambda items: items.append(GCounter, GCounter.increment), lambda items: items.delete(0)),
        [((0,), [1], [])],
    ),
    (after(LWWMap, lambda m: m.assign("k", 1), lambda m: m.assign("l", None)), [((), {}, {"l": None})]),
    (
        after(LWWMap, lambda m: m.assign("k", 1), lambda m: (m.assign("l", 2), m.remove("k"), m.assign("k", 3))),
        [((), {}, {"l": 2}), (("k",), 1, 3)],
    ),
    (
        after(
            ORMap,
            lambda m: m.update("t", Text, lambda t: t.insert(0, "ab")),
            lambda m: (m.update("t", Text, lambda t: t.delete(0)), m.update("n", GCounter, lambda n: n.increment())),
        ),
        [((), {}, {"n": 1}), (("t", 0), "a", "")],
    ),
]


@pytest.mark.parametrize(("both", "expected"), CHANGES)
def test_the_changes_say_what_was_removed_and_added_and_where(both, expected):
    before, crdt = both
    assert list(changes_between(before, crdt.value, crdt)) == expected
