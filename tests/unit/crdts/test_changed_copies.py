"""An update stores a change inside a value, or raises. Correct functions are not disturbed."""

import copy
import pickle
from dataclasses import dataclass

import pytest

from crdts import (
    RGA,
    BoundedCounter,
    EWFlag,
    GSet,
    LWWMap,
    LWWRegister,
    MVRegister,
    ORList,
    ORMap,
    ORSet,
    PNCounter,
    RWSet,
    Text,
    TwoPhaseSet,
    UpdateInterruptedError,
    storable,
)
from replication import Node
from replication.keys.states.typed_state import TypedState
from replication.keys.writes.history import KeyHistory


@storable(name="test_changed_copies.Box")
@dataclass(frozen=True)
class Box:
    items: list[int]


FORM = {"t": [2, 1], "d": {"x": [1]}, "n": 1, "box": Box([1])}
FILLED = {
    LWWMap: lambda v: v.update(FORM),
    ORMap: lambda v: v.update("c", LWWMap, lambda c: c.update(FORM)),
    ORList: lambda v: v.append(LWWMap, lambda c: c.update(FORM)),
    LWWRegister: lambda v: v.assign({"x": [1]}),
    MVRegister: lambda v: v.assign(1),
    RGA: lambda v: v.extend([2, 1]),
    ORSet: lambda v: v.add("milk"),
    PNCounter: lambda v: v.increment(3),
    BoundedCounter: lambda v: (v.increment(3), v.transfer(1, "b")),
    Text: lambda v: v.insert(0, "ab"),
    EWFlag: lambda v: v.enable(),
}


def function_of(code):
    """Return a function of `v` with some statements as its body."""
    names = globals() | {"copy": copy}
    exec(f"def function(v): {code}", names)
    return names["function"]


def filled(crdt_type):
    state = TypedState(crdt_type("a"))
    state.prepare(FILLED[crdt_type])
    return state


CORRECT = [
    (LWWMap, "x = v['d']['x']; x.pop(); v['d'] = {**v['d'], 'x': x, 'y': 1}", FORM | {"d": {"x": [], "y": 1}}),
    (LWWMap, "d = v['d']; v['d'] = {**d, 'y': 1}; d.clear()", FORM | {"d": {"x": [1], "y": 1}}),
    (LWWMap, "old = v['t']; v['t'] = []; old.sort()", FORM | {"t": []}),
    (LWWMap, "t = v['t']; t.append(3); v['t'] = t", FORM | {"t": [2, 1, 3]}),
    (LWWMap, "v['t'] += [3]", FORM | {"t": [2, 1, 3]}),
    (LWWMap, "v.get('t'); t = v['t']; t.append(3); v['t'] = sorted(t)", FORM | {"t": [1, 2, 3]}),
    (LWWMap, "old = v['t']; t = v['t']; t.append(3); v['t'] = t[1:]; return old", FORM | {"t": [1, 3]}),
    (LWWMap, "t = v['t']; t.append(3); t != v['t'] and v.assign('t', t)", FORM | {"t": [2, 1, 3]}),
    (LWWMap, "t = v['t']; t.append(3); v['t'] = t; t.append(4); v['t'] = t", FORM | {"t": [2, 1, 3, 4]}),
    (LWWMap, "t = v.setdefault('u', []); t.append(3); v['u'] = t", FORM | {"u": [3]}),
    (LWWMap, "t = v.pop('t'); t.append(3); v['t'] = 0", FORM | {"t": 0}),
    (LWWMap, "t = v['t']; t.clear(); v.clear()", {}),
    (LWWMap, "d = v.value; d['n'] = 2; d['t'].pop(); v.update(d)", FORM | {"n": 2, "t": [2]}),
    (LWWMap, "d = dict(v); d['n'] = 2; copy.deepcopy(v['d'])['x'].pop()", FORM),
    (LWWMap, "t = v['t']; t.append(3); t.pop()", FORM),
    (LWWMap, "return v['d']", FORM),
    (LWWMap, "return v.value", FORM),
    (LWWMap, "return v.value['d']", FORM),
    (LWWMap, "t = v.value['t']; t.append(3); v['t'] = t[1:]", FORM | {"t": [1, 3]}),
    (LWWMap, "return v.get('none', {})", FORM),
    (LWWMap, "return v.pop('none', {})", FORM),
    (LWWMap, "return v.setdefault('d', {})", FORM),
    (ORMap, "t = v['c']['t']; t.pop(); v.update('c', LWWMap, lambda c: c.assign('t', t))", {"c": FORM | {"t": [2]}}),
    (ORMap, "c = v['c']; c['n'] = 2; v.update('c', LWWMap, lambda d: d.update(c))", {"c": FORM | {"n": 2}}),
    (ORMap, "c = v.pop('c'); c['n'] = 2; c['t'].pop(); return c", {}),
    (ORMap, "return v['c']", {"c": FORM}),
    (ORList, "c = v.pop(); c['n'] = 2", []),
    (ORList, "return v[0]['t']", [FORM]),
    (LWWRegister, "d = v.value; d['x'].pop(); return v.assign(d)", {"x": []}),
    (LWWRegister, "return v.value['x']", {"x": [1]}),
    (LWWRegister, "return False", {"x": [1]}),
    (RGA, "items = v.value; items.sort(); v.clear(); return v.extend(items[:1])", [1]),
    (RGA, "v[:].sort(); list(v).clear(); return v.extend([])", [2, 1]),
    (RGA, "return v.pop()", [2]),
    (ORSet, "return v.update([])", {"milk"}),
    (ORSet, "return 'tea' in v and v.remove('tea')", {"milk"}),
    (ORSet, "return v", {"milk"}),
    (ORSet, "return v.value", {"milk"}),
    (ORSet, "return sorted(v)", {"milk"}),
    (ORSet, "return [v.add(each) for each in ()]", {"milk"}),
    (ORSet, "return [each in v or v.add(each) for each in ['milk']]", {"milk"}),
    (ORSet, "return len(v), 'milk' in v", {"milk"}),
    (ORSet, "return [v.add('milk'), v.add('milk')]", {"milk"}),
    (RGA, "return [each in v or v.append(each) for each in [1]]", [2, 1]),
    (PNCounter, "return v.value", 3),
    (PNCounter, "return True", 3),
    (BoundedCounter, "return v.rights()", 3),
    (LWWRegister, "return v.timestamp", {"x": [1]}),
    (Text, "return len(v)", "ab"),
    (EWFlag, "return v.value", True),
    (ORSet, "v.add('tea'); return sorted(v)", {"milk", "tea"}),
    (ORSet, "v.add('tea'); return v.update([])", {"milk", "tea"}),
    (ORSet, "v.add('tea'); return len(v), 'jam' in v", {"milk", "tea"}),
    (ORSet, "v.add('tea'); return 'done'", {"milk", "tea"}),
    (ORSet, "v.clear(); v.add((1, 2)); return v.pop()", set()),
    (ORSet, "v.add('tea'); return {v.pop(), v.pop()}", set()),
    (RGA, "return [v.pop(), v.pop()]", []),
    (RGA, "out = []; return [out.append(v.pop()) for _ in range(2)]", []),
    (RGA, "return v.pop(), v.append(3)", [2, 3]),
    (RGA, "before = v.value; v.append(3); return before", [2, 1, 3]),
    (LWWMap, "return v.pop('d')", {key: FORM[key] for key in ("t", "n", "box")}),
    (LWWMap, "return {key: v.pop(key, None) for key in [*FORM, 'none']}", {}),
    (LWWMap, "return {key: v.assign(key, 2) for key in 'n'}", FORM | {"n": 2}),
    (LWWMap, "return v.setdefault('u', {})", FORM | {"u": {}}),
    (LWWMap, "before = dict(v); del v['n']; v['n'] = 1; return before", FORM),
    (LWWMap, "return [v.setdefault(key, 0) for key in 'nt']", FORM),
    (LWWMap, "return v['n'] or v.assign('n', 5)", FORM),
    (ORMap, "return v.pop('c')", {}),
    (LWWRegister, "return v.assign(1), v.assign(2)", 2),
    (LWWRegister, "v.assign(2); return True", 2),
    (PNCounter, "v.increment(); return v.value", 4),
    (Text, "v.delete(0, 1); return v.value", "b"),
]

MISTAKES = [
    (LWWMap, "d = v['d']; x = v['d']['x']; x.pop(); v['d'] = {**d, 'y': 1}", r"value\['d'\]"),
    (LWWMap, "x = v['d']['x']; d = v['d']; x.pop(); v['d'] = {**d, 'y': 1}", r"value\['d'\]"),
    (LWWMap, "v['t'].append(3)", r"copy of value\['t'\].*assign\('t', changed\)"),
    (LWWMap, "v.get('d')['x'][0] = True; v['n'] = 2", r"value\['d'\]"),
    (LWWMap, "v['box'].items.append(2)", r"value\['box'\]"),
    (LWWMap, "v.setdefault('u', []).append(3)", r"value\['u'\]"),
    (LWWMap, "v.value['n'] = 2", r"value\['n'\]"),
    (LWWMap, "v.value['d']['x'][0] = True; [v.value and 0 for _ in range(99)]", r"value\['d'\]"),
    (LWWMap, "del v['box']; v.value['d']['x'][0] = True; [v.value and 0 for _ in range(99)]", r"value\['d'\]"),
    (LWWMap, "del v['box']; x = v.value['d']['x']; [v.value and 0 for _ in range(99)]; x.pop()", r"value\['d'\]"),
    (LWWMap, "v.value['box'].items.append(2)", r"value\['box'\]"),
    (LWWMap, "v.value['t'].append(3); v['t'] += [4]", r"value\['t'\]"),
    (LWWMap, "list(v.values())[-1].sort()", r"value\['t'\]"),
    (LWWMap, "dict(v.items())['d'].clear()", r"value\['d'\]"),
    (LWWMap, "v.writes('t')[0].value.clear()", r"value\['t'\]"),
    (LWWMap, "v['u'] = u = []; u.append(1)", r"assigned to value\['u'\]"),
    (LWWMap, "u = []; v.update(u=[u]); u.append(1)", r"assigned to value\['u'\]"),
    (LWWMap, "v['t'].append(3); v['t'] += [4]", r"value\['t'\]"),
    (LWWMap, "v['t'].append(3); v['t'] = v['t'] + [4]", r"value\['t'\]"),
    (LWWMap, "t = v['t']; v['t'].append(3); v['t'] = t + [4]", r"value\['t'\]"),
    (LWWMap, "v['t'].append(3); v['u'] = v.pop('t')", r"value\['t'\]"),
    (LWWMap, "x = v['d']['x']; [v['d'] for _ in range(99)]; x.pop()", r"value\['d'\]"),
    (LWWMap, "return {**v, 'n': 2}", "assign, update or remove"),
    (LWWMap, "v['n'] = 3; return v | {'n': 2}", "never stored"),
    (ORMap, "v['c']['n'] = 2", r"value\['c'\]\['n'\].*LWWMap at value\['c'\]"),
    (ORMap, "v['c']['n'] = 2; v.update('c', LWWMap, lambda c: c.assign('m', 1))", r"value\['c'\]\['n'\]"),
    (ORMap, "v.update('c', LWWMap, lambda c: c['t'].pop())", r"\['t'\]"),
    (ORMap, "v.update('k', PNCounter, lambda k: k.value + 1)", "increment"),
    (ORMap, "v.value['k'] = 1", r"update\('k', crdt_type"),
    (ORMap, "v |= {'k': 1}", "cannot be assigned"),
    (ORList, "v[0]['t'].pop()", r"value\[0\]\['t'\]"),
    (ORList, "v[:1][0]['n'] = 2", r"value\[0\]\['n'\]"),
    (ORList, "next(iter(v)).clear()", r"value\[0\]"),
    (LWWRegister, "v.value['x'].pop()", r"assign\(changed\)"),
    (LWWRegister, "return v.value | {'y': 1}", "call assign"),
    (MVRegister, "return 2", "call assign"),
    (RGA, "v.value.append(3)", "append, insert"),
    (RGA, "return [*v, 3]", "append, insert"),
    (ORSet, "return v | {'tea'}", "add, update"),
    (ORSet, "return v - {'milk'}", "add, update"),
    (ORSet, "v.add('jam'); return v.union(['tea'])", "add, update"),
    (ORSet, "return [*v, 'tea']", "add, update"),
    (ORSet, "return (*v, 'tea')", "add, update"),
    (ORSet, "return ['tea']", "add, update"),
    (ORSet, "return map(v.add, ['tea'])", "add, update"),
    (RGA, "return reversed(v)", "append, insert"),
    (RGA, "return filter(lambda each: each > 1, v)", "append, insert"),
    (RGA, "return (*v, 3)", "append, insert"),
    (RGA, "return [*v, True]", "append, insert"),
    (PNCounter, "return v.value + 1", "increment"),
    (Text, "return v.value + 'c'", "insert"),
]


@pytest.mark.parametrize(("crdt_type", "code", "expected"), CORRECT)
def test_a_correct_function_works_on_a_node_and_in_a_map(crdt_type, code, expected):
    state, outer = filled(crdt_type), ORMap("a")
    state.prepare(function_of(code))
    outer.update("k", crdt_type, FILLED[crdt_type])
    outer.update("k", crdt_type, function_of(code))
    assert state.promised.value == outer["k"] == expected


@pytest.mark.parametrize(("crdt_type", "code", "message"), MISTAKES)
def test_a_change_that_is_not_stored_is_refused(crdt_type, code, message):
    state = filled(crdt_type)
    before = state.promised.copy()
    with pytest.raises(TypeError, match=message):
        state.prepare(function_of(code))
    assert state.promised == before


@pytest.mark.parametrize(("crdt_type", "code"), [mistake[:2] for mistake in MISTAKES])
def test_a_map_without_a_node_refuses_it_too(crdt_type, code):
    outer = ORMap("a")
    outer.update("k", crdt_type, FILLED[crdt_type])
    with pytest.raises((TypeError, UpdateInterruptedError)) as raised:
        outer.update("k", crdt_type, function_of(code))
    assert isinstance(raised.value.__cause__ or raised.value, TypeError)


@pytest.mark.parametrize(
    ("crdt_type", "code", "expected"),
    [
        (LWWMap, "t = v['t']; t.append(3); v['u'] = t", FORM | {"u": [2, 1, 3]}),
        (LWWMap, "t = [1]; v['t'] = t; t.append(2); v['u'] = t", FORM | {"t": [1], "u": [1, 2]}),
        (LWWMap, "t = v['t']; t.append(3); t != v['t'] and v.assign('t', sorted(t))", FORM | {"t": [1, 2, 3]}),
        (LWWMap, "x = v['d']['x']; x.append(2); v['d'] = {**v['d'], 'x': x[-1:]}", FORM | {"d": {"x": [2]}}),
        (LWWMap, "x = v['d']['x']; v['d'] = {**v['d'], 'y': 1}; x.pop()", FORM | {"d": {"x": [1], "y": 1}}),
    ],
)
def test_a_changed_copy_that_may_be_lost_works_with_a_warning(crdt_type, code, expected):
    state = filled(crdt_type)
    with pytest.warns(RuntimeWarning, match="To store"):
        state.prepare(function_of(code))
    assert state.promised.value == expected


@pytest.mark.parametrize(
    ("crdt_type", "code", "expected"),
    [
        (LWWMap, "d = v['d']; v.clear(); return d", {}),
        (RGA, "v.clear(); return [None] * 3", []),
        (RGA, "return set(v) - {1}", [2, 1]),
        (ORSet, "return tuple(map(len, v))", {"milk"}),
        (EWFlag, "return not v.value", True),
        (RGA, "return [each for each in v if each > 2]", [2, 1]),
        (PNCounter, "amount = 0; return amount and v.increment(amount)", 3),
        (Text, "typed = ''; return typed and v.insert(0, typed)", "ab"),
        (ORSet, "new = set(); return new and v.update(new)", {"milk"}),
        (LWWMap, "return {key: v.assign(key, 1) for key in ()}", FORM),
        (LWWMap, "v['n'] = 2; return {**v, 'm': 3}", FORM | {"n": 2}),
        (LWWMap, "v['m'] = 2; return {**v, 'n': 3}", FORM | {"m": 2}),
        (ORSet, "v.add('jam'); return {*v, 'tea'}", {"milk", "jam"}),
        (RGA, "v.append(3); return [*v, 4]", [2, 1, 3]),
        (RGA, "v.append(3); return sorted(v)", [2, 1, 3]),
        (RGA, "v.pop(); return [*v, 9]", [2]),
        (RGA, "v.pop(); v.append(0); return sorted(v)", [2, 0]),
        (RGA, "v.append(3); return v[-2:]", [2, 1, 3]),
        (RGA, "v.append(3); return [2 * each for each in v]", [2, 1, 3]),
        (ORList, "v.append(PNCounter, PNCounter.increment); return v[::-1]", [FORM, 1]),
        (ORList, "[v.append(EWFlag, each) for each in (EWFlag.enable, EWFlag.disable)]; return v[::-1]", [FORM, 1, 0]),
        (ORSet, "v.add('tea'); return v - {'milk'}", {"milk", "tea"}),
        (ORSet, "v.add('tea'); return v.intersection(['jam'])", {"milk", "tea"}),
        (ORSet, "v.add('tea'); return v ^ {'milk', 'jam'}", {"milk", "tea"}),
        (ORSet, "v.update('ab'); v.remove('milk'); return {*v, 'tea'}", {"a", "b"}),
        (LWWMap, "v['n'] = 2; return {key: v[key] for key in v if key != 't'}", FORM | {"n": 2}),
        (LWWMap, "del v['n']; v['n'] = 1; return {**v, 'm': 3}", FORM),
        (Text, "v.insert(2, 'c'); return v.value.upper()", "abc"),
        (Text, "v.insert(2, 'c'); return v.value[-2:]", "abc"),
        (Text, "v.insert(2, 'c'); return v.value + '!'", "abc"),
        # New values after a clear, after a deletion, and without what was just written.
        (ORSet, "v.clear(); return {'tea'}", set()),
        (RGA, "items = v.value; v.clear(); items.sort(); return items", []),
        (RGA, "v.clear(); return map(v.append, [1])", []),
        (RGA, "return sorted([v.pop(0), v.pop(0)])", []),
        (RGA, "return [each for each in (v.pop(), v.pop()) if each > 1]", []),
        (LWWMap, "v.clear(); return {'m': None}", {}),
        (LWWMap, "d = v['d']; v.clear(); d['y'] = 1; return d", {}),
        (Text, "v.clear(); return 'new'", ""),
        (PNCounter, "v.clear(); return 10", 0),
        (LWWRegister, "v.clear(); return [7]", None),
        (EWFlag, "v.clear(); return True", False),
        (Text, "v.delete(0, 1); return v.value.upper()", "b"),
        (Text, "v.insert(0, ' '); return v.value.strip()", " ab"),
        (ORSet, "v.add(''); return {each for each in v if each}", {"milk", ""}),
        (RGA, "v.append(0); return [each for each in v if each]", [2, 1, 0]),
        (LWWMap, "v['m'] = 0; return {key: v[key] for key in v if v[key]}", FORM | {"m": 0}),
        (LWWRegister, "v.assign([5]); return [*v.value, 6]", [5]),
        (RGA, "return tuple(sorted(v))", [2, 1]),
        (LWWMap, "return v['t'] + [3]", FORM),
        (LWWMap, "return v['n'] + 5", FORM),
        # Reports that equal such values. The changes are stored.
        (ORSet, "before = v.value; v.clear(); return before", set()),
        (ORSet, "before = sorted(v); v.add('tea'); return before", {"milk", "tea"}),
        (ORSet, "v.add('tea'); before = sorted(v); v.remove('tea'); return before", {"milk"}),
        (RGA, "before = list(v); v.pop(); return before", [2]),
        (LWWMap, "before = dict(v); v['n'] = 2; return before", FORM | {"n": 2}),
        (LWWMap, "before = dict(v); v['m'] = 2; return before", FORM | {"m": 2}),
        (LWWMap, "v['n'] = 2; return {'ok': True}", FORM | {"n": 2}),
        (PNCounter, "before = v.value; v.increment(); return before", 4),
        (ORSet, "new = {'tea', 'jam'} - v; v |= new; return new", {"milk", "tea", "jam"}),
        (ORSet, "had = v & {'milk', 'tea'}; v.add('tea'); return had", {"milk", "tea"}),
        (ORSet, "v.add('tea'); gone = v - {'tea'}; v -= gone; return gone", {"tea"}),
        (RGA, "before = list(v); v.append(1); return before", [2, 1, 1]),
        (RGA, "before = list(v); v.move(0, 1); return before", [1, 2]),
        (RGA, "before = list(v); v.append(v.pop(0)); return before", [1, 2]),
        (RGA, "before = list(v); v.extend([5] * 20); [v.remove(each) for each in [5] * 20 + [1]]; return before", [2]),
        (RGA, "v.extend([4, 3]); return [4, 3]", [2, 1, 4, 3]),
        (ORList, "before = list(v); v.append(PNCounter, PNCounter.increment); return before", [FORM, 1]),
        (ORList, "v.append(PNCounter, PNCounter.increment); before = list(v); v.move(0, 1); return before", [1, FORM]),
        (LWWMap, "v['n'] = 2; return {'n': 2}", FORM | {"n": 2}),
        (Text, "before = v.value; v.insert(2, 'b'); return before", "abb"),
        (Text, "v.insert(2, 'c'); return 'c'", "abc"),
        (Text, "v.insert(2, 'c'); return 'done'", "abc"),
        (PNCounter, "v.increment(); return 10 - v.value", 4),
    ],
)
def test_a_result_that_may_well_be_correct_is_ignored(crdt_type, code, expected):
    state = filled(crdt_type)
    state.prepare(function_of(code))
    assert state.promised.value == expected


@pytest.mark.anyio
async def test_a_value_from_get_is_checked_when_it_is_submitted():
    async with Node.open("memory://", replica_id="a") as node:
        await node.replicator.update("k", LWWMap, FILLED[LWWMap])
        value = await node.replicator.get("k", LWWMap)
        tags = value["t"]
        for _ in range(2):
            tags.append(3)
            before = await node.replicator.get("k", LWWMap)
            with pytest.raises(TypeError, match=r"value\['t'\]"):
                await node.replicator.update("k", value)
            assert await node.replicator.get("k", LWWMap) == before
            value["t"] = tags
            await node.replicator.update("k", value)
        assert (await node.replicator.get("k", LWWMap)).value == FORM | {"t": [2, 1, 3, 3]}


@pytest.mark.anyio
async def test_a_copy_that_the_program_keeps_does_not_stop_other_changes_of_a_value_from_get():
    async with Node.open("memory://", replica_id="a") as node:
        await node.replicator.update("k", LWWMap, FILLED[LWWMap])
        value = await node.replicator.get("k", LWWMap)
        shown = value["t"]
        shown.sort()
        value["n"] += 1
        with pytest.warns(RuntimeWarning, match=r"value\['t'\] was changed, and the change is not stored"):
            await node.replicator.update("k", value)
        assert (await node.replicator.get("k", LWWMap)).value == FORM | {"n": 2}
        value["t"].append(3)
        value["n"] += 1
        with pytest.raises(TypeError, match="the change is not stored"):
            await node.replicator.update("k", value)


@pytest.mark.anyio
@pytest.mark.parametrize(("crdt_type", "place"), [(ORMap, "c"), (ORList, -1)])
async def test_a_copy_of_a_part_is_still_checked_after_its_value_was_submitted(crdt_type, place):
    def add_counter(value):
        (value.update if crdt_type is ORMap else value.insert)(0, PNCounter, lambda counter: counter.increment())

    async with Node.open("memory://", replica_id="a") as node:
        await node.replicator.update("k", crdt_type, FILLED[crdt_type])
        value = await node.replicator.get("k", crdt_type)
        form = value[place]
        add_counter(value)
        await node.replicator.update("k", crdt_type, add_counter)
        await node.replicator.update("k", value)
        form["n"] = 2
        with pytest.raises(TypeError, match=r"\['n'\] was changed"):
            await node.replicator.update("k", value)
        form["t"].sort()
        add_counter(value)
        with pytest.warns(RuntimeWarning, match=r"\['t'\] was changed"):
            await node.replicator.update("k", value)
        form["box"].items.append(2)
        value.update(place if crdt_type is ORMap else len(value) - 1, LWWMap, lambda stored: stored.update(form))
        await node.replicator.update("k", value)
        assert (await node.replicator.get("k", crdt_type))[place] == form


@pytest.mark.anyio
async def test_reading_a_value_again_and_again_keeps_few_copies():
    async with Node.open("memory://", replica_id="a") as node:
        await node.replicator.update("k", LWWMap, FILLED[LWWMap])
        value = await node.replicator.get("k", LWWMap)
    for _ in range(200):
        assert value.value == FORM
    assert max(map(len, value._clock.table.copies.values())) <= 16
    assert not pickle.loads(pickle.dumps(value._clock.table.copies))


@pytest.mark.anyio
async def test_reading_a_whole_map_notes_no_copy_for_each_key():
    async with Node.open("memory://", replica_id="a") as node:
        await node.replicator.update("k", LWWMap, lambda form: form.update({key: {"x": [key]} for key in range(50)}))
        value = await node.replicator.get("k", LWWMap)
    for _ in range(20):
        assert len(value.value) == 50
    assert sum(map(len, value._clock.table.copies.values())) <= 8


@pytest.mark.anyio
async def test_a_history_refuses_a_returned_value():
    async with Node.open("memory://", replica_id="a") as node:
        with pytest.raises(TypeError, match="never stored"):
            await KeyHistory(node.replicator, "k", Text).update(lambda text: text.value + "a")


@pytest.mark.parametrize("crdt_type", [ORSet, RWSet, TwoPhaseSet])
@pytest.mark.parametrize(
    "method",
    [
        "union",
        "intersection",
        "difference",
        "symmetric_difference",
        "issubset",
        "issuperset",
        "intersection_update",
        "difference_update",
        "symmetric_difference_update",
    ],
)
def test_a_set_has_the_methods_of_python(crdt_type, method):
    here, there, plain, sent = crdt_type("a"), crdt_type("b"), {1, 2}, []
    here.listen(sent.append)
    here.update(plain)
    assert getattr(here, method)(iter([2, 3])) == getattr(plain, method)([2, 3])
    for operation in sent:
        there.apply(operation)
    assert here.value == there.value == plain


def test_pop_removes_only_the_addition_that_it_has_seen():
    here, there = ORSet("a"), ORSet("b")
    here.add("tea")
    there.add("tea")
    with pytest.raises(TypeError, match="no listener"):
        here.pop()
    here.listen(lambda _: None)
    assert here.pop() == "tea"
    with pytest.raises(KeyError):
        here.pop()
    here.merge(there)
    assert here.value == {"tea"}
    with pytest.raises(TypeError, match="only grows"):
        GSet("a").pop()


def test_a_map_has_the_methods_of_python():
    form, sent = LWWMap("a"), []
    form.update(a=1, b=2)
    assert (form | {"b": 3}, {"b": 3, "c": 4} | form) == ({"a": 1, "b": 3}, {"a": 1, "b": 2, "c": 4})
    form.listen(sent.append)
    assert [form.popitem(), form.popitem()] == [("b", 2), ("a", 1)]
    assert [operation.action for operation in sent] == ["remove", "remove"]
    with pytest.raises(KeyError):
        form.popitem()
