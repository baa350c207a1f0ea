"""Sets, maps and lists agree with those of Python about equal values, and an enum keeps its members."""

import sys
from dataclasses import dataclass, field
from datetime import UTC, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, Flag, IntEnum, StrEnum, auto
from fractions import Fraction
from itertools import count
from numbers import Integral
from random import Random
from types import ModuleType
from typing import NamedTuple

import pytest

from crdts import (
    RGA,
    EncodedValue,
    GCounter,
    LWWMap,
    LWWRegister,
    MVRegister,
    Operation,
    ORMap,
    ORSet,
    RWSet,
    TwoPhaseSet,
    UndoHistory,
    storable,
)
from replication.http_api.plain_values import as_json


@storable(name="equal.Size")
class Size(StrEnum):
    LARGE = auto()


@storable(name="equal.Level")
class Level(IntEnum):
    LOW = 1


@storable(name="equal.Box")
@dataclass(frozen=True)
class Box:
    content: object
    remark: str = field(default="", compare=False)


class Pair(NamedTuple):
    left: object
    right: object


@Integral.register
class Foreign:
    """An integer that is no `int`, as those of NumPy are."""

    def __int__(self):
        return 1


BERLIN = timezone(timedelta(hours=1))
SIMPLE = [
    *(1, True, 1.0, Decimal(1), Decimal("1.00"), Level.LOW),
    *(0, False, -0.0, Decimal("-0.0"), 1.5, Decimal("1.50"), 1e300, Decimal.from_float(1e300)),
    *("large", Size.LARGE, None, time(10, tzinfo=BERLIN), time(9, tzinfo=UTC)),
    *(datetime(2026, 3, 2, 10, tzinfo=BERLIN), datetime(2026, 3, 2, 9, tzinfo=UTC)),
]
SHAPES = [lambda x: x, lambda x: (x, "a"), lambda x: Pair(x, "a"), Box, lambda x: Box(x, "new"), lambda x: Box((x,))]
STORED = [shape(value) for shape in SHAPES for value in SIMPLE]
SOUGHT = STORED + [shape(value) for shape in SHAPES for value in (Fraction(1), Fraction(3, 2))]


def changes(seed, crdt_type):
    """Yield two replicas in turn, each up to date, with a value and whether to add it. The caller sends the change."""
    random, replicas = Random(seed), [crdt_type("a"), crdt_type("b")]
    for _ in range(80):
        random.shuffle(replicas)
        here, there = replicas
        sent, is_added = [], random.random() < 0.6
        yield here, random.choice(STORED if is_added else SOUGHT), is_added, sent
        if random.random() < 0.2:
            there.merge(crdt_type.from_bytes(here.to_bytes(), "c"))
        else:
            for operation in sent:
                there.apply(Operation.from_bytes(operation.to_bytes()))


@pytest.mark.slow
@pytest.mark.parametrize("crdt_type", [ORSet, RWSet, TwoPhaseSet])
@pytest.mark.parametrize("seed", range(4))
def test_a_set_has_what_a_set_of_python_has(crdt_type, seed):
    model, banned = set(), set()
    for here, value, is_added, sent in changes(seed, crdt_type):
        if is_added:
            sent.append(here.add(value))
            model |= {value} - banned
        elif value in model:
            sent.append(here.remove(value))
            model.remove(value)
            banned |= {value} if crdt_type is TwoPhaseSet else set()
        assert (here.value, len(here)) == (model, len(model))
        assert [each in here for each in SOUGHT] == [each in model for each in SOUGHT]


@pytest.mark.slow
@pytest.mark.parametrize("crdt_type", [LWWMap, ORMap])
@pytest.mark.parametrize("seed", range(4))
def test_a_map_has_what_a_dictionary_has(crdt_type, seed):
    model = {}
    for here, key, is_added, sent in changes(seed, crdt_type):
        if is_added:
            model[key] = model.get(key, 0) + 1
            is_plain = crdt_type is LWWMap
            sent.append(here.assign(key, model[key]) if is_plain else here.update(key, GCounter, GCounter.increment))
        elif model.pop(key, None):
            sent.append(here.remove(key))
        assert here.value == dict(here) == model
        assert list(map(here.get, SOUGHT)) == list(map(model.get, SOUGHT))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_list_has_what_a_list_of_python_has(seed):
    model = []
    for here, value, is_added, sent in changes(seed, RGA):
        if is_added:
            sent.append(here.append(value))
            model.append(tuple(value) if isinstance(value, Pair) else value)
        elif value in model:
            assert (here.index(value), here.count(value)) == (model.index(value), model.count(value))
            sent.append(here.remove(value))
            model.remove(value)
        assert repr(here.value) == repr(model)


def test_an_integer_of_another_library_is_an_element():
    elements = ORSet("a")
    elements.update([Foreign(), (Foreign(), 2)])
    assert elements.value == {1, (1, 2)}


def twins():
    elements = ORSet("a")
    elements.add(1)
    elements.apply(ORSet("b").add(Decimal(1)))
    return elements


@pytest.mark.parametrize("value", [1, Decimal(1)])
def test_a_removal_takes_all_equal_elements_or_warns(value):
    elements, sent = twins(), []
    elements.listen(sent.append)
    elements.remove(value)
    assert (len(elements), len(sent)) == (0, 2)
    with pytest.warns(RuntimeWarning, match="2 elements .* Call it again"):
        twins().remove(value)


TWINS = [(1, Decimal(1)), (Decimal("1.5"), 1.5), ((True, "a"), (Decimal(1), "a")), (Box(1, "old"), Box(1, "new"))]


def exchange(here, there, by_state, operations):
    """Give two replicas each other's operation or state."""
    for replica, other, operation in ((here, there.copy(), operations[1]), (there, here.copy(), operations[0])):
        replica.merge(other) if by_state else replica.apply(operation)


@pytest.mark.parametrize("by_state", [False, True])
@pytest.mark.parametrize("forms", TWINS)
@pytest.mark.parametrize("crdt_type", [ORSet, RWSet, TwoPhaseSet])
def test_concurrent_additions_of_equal_values_are_one_element(crdt_type, forms, by_state):
    here, there = crdt_type("a"), crdt_type("b")
    exchange(here, there, by_state, [here.add(forms[0]), there.add(forms[1])])
    assert repr(here.value) == repr(there.value)
    assert (len(here), list(here), here.value) == (1, [forms[0]], {forms[1]})
    here.listen(there.apply)
    for form in forms:
        here &= {form}
    assert len(there) == 1
    assert (here.pop(), len(here), list(there)) == (forms[0], 0, [])


@pytest.mark.parametrize("by_state", [False, True])
@pytest.mark.parametrize("forms", TWINS + [pair[::-1] for pair in TWINS])
def test_the_last_write_to_equal_keys_wins(forms, by_state):
    here, there = LWWMap("a"), LWWMap("b")
    exchange(here, there, by_state, [here.assign(forms[0], "late", 9), there.assign(forms[1], "early", 5)])
    for form in (here, there):
        assert (len(form), form.value, dict(form), form[forms[1]]) == (1, *[{forms[0]: "late"}] * 2, "late")
    assert [write.value for write in here.writes(forms[1])] == ["late", "early"]
    here.apply(there.assign(forms[1], "next"))
    assert here.value == {forms[0]: "next"}
    with pytest.warns(RuntimeWarning, match="has a later write.* Call it again"):
        here.copy().assign(forms[0], "seen", 1)
    here.listen(there.apply)
    here.assign(forms[0], "seen", 1)
    assert there.value == {forms[0]: "seen"}
    del here[forms[1]]
    assert there.value == {}


@pytest.mark.parametrize("forms", TWINS)
def test_a_map_of_crdts_warns_of_equal_keys_and_the_remedy_keeps_both_values(forms):
    here, there = ORMap("a"), ORMap("b")
    here.update(forms[0], GCounter, GCounter.increment)
    here.apply(there.update(forms[1], GCounter, GCounter.increment))
    for read in (len, list, lambda map_: map_[forms[0]], lambda map_: map_.value):
        with pytest.warns(RuntimeWarning, match="2 keys that equal"):
            shown = read(here)
    kept, encoded = sorted(shown, key=lambda key: type(key) is EncodedValue)
    here.update(kept, GCounter, lambda count: count.increment(shown[encoded]))
    here.remove(encoded)
    assert here.value == {forms[0]: 2}


def put(replica, form):
    return replica.assign(form, "v", 1) if isinstance(replica, LWWMap) else replica.add(form)


@pytest.mark.parametrize("by_state", [False, True])
@pytest.mark.parametrize("forms", TWINS)
@pytest.mark.parametrize("crdt_type", [RWSet, TwoPhaseSet, LWWMap])
def test_an_element_that_escapes_a_removal_by_its_form_stays_until_it_is_removed(crdt_type, forms, by_state, caplog):
    here, there = crdt_type("b"), crdt_type("a")
    exchange(here, there, by_state, [here.remove(forms[0]), put(there, forms[1])])
    for replica in (here, there):
        replica.stabilize(replica.version)
        for read in (len, list, lambda each: forms[0] in each, lambda each: each.copy().value):
            assert read(replica)
    there.apply(here.remove(forms[0]))
    assert (len(here), len(there)) == (0, 0)
    assert not caplog.messages


@pytest.mark.parametrize("by_state", [False, True])
@pytest.mark.parametrize("crdt_type", [RWSet, LWWMap])
def test_an_equal_value_that_is_added_after_a_removal_is_no_escape(crdt_type, by_state, caplog):
    here, there = crdt_type("b"), crdt_type("a")
    there.apply(here.remove(1))
    exchange(here, there, by_state, [put(here, "other"), put(there, Decimal(1))])
    assert set(here) == set(there) == {1, "other"}
    assert not caplog.messages


def test_an_undo_leaves_an_equal_key_of_another_replica():
    form = LWWMap("a")
    form.assign(1, "mine")
    history = UndoHistory(form)
    with history.step():
        form.remove(1)
    form.apply(LWWMap("b").assign(Decimal(1), "theirs", 9))
    history.undo()
    assert form.value == {1: "theirs"}


@pytest.mark.parametrize("forms", [(1, Decimal(1)), (Decimal(1), 1)])
def test_an_undone_removal_of_equal_keys_brings_back_the_value_that_was_shown(forms):
    form = LWWMap("a")
    form.assign(forms[0], "early", 5)
    form.apply(LWWMap("b").assign(forms[1], "late", 9))
    form.use_time(count(100.0).__next__)
    form.listen(lambda operation: None)
    history = UndoHistory(form)
    with history.step():
        form.remove(1)
    history.undo()
    assert form.value == {1: "late"}


def declared(members, base="Enum"):
    """Return the enum of one release of a program."""
    program = {"__name__": "a_program", "storable": storable, "auto": auto, base: globals()[base]}
    exec(f"@storable(name='equal.Role')\nclass Role({base}): {members}", program)
    return program["Role"]


def numbered(names, base="Enum"):
    return declared("; ".join(f"{name} = auto()" for name in names.split()), base)


@pytest.mark.parametrize("base", [Enum.__name__, IntEnum.__name__, Flag.__name__])
def test_a_member_stays_itself_when_others_are_added(base):
    guest = numbered("ADMIN GUEST", base).GUEST
    register, items, several = LWWRegister("a"), RGA("a"), MVRegister("a")
    register.assign({"roles": [guest, Box(guest)]})
    items.extend([guest, (guest, 1)])
    several.assign(guest)
    guest = numbered("OWNER ADMIN GUEST", base).GUEST
    assert repr(register.value) == repr({"roles": [guest, Box(guest)]})
    assert repr(items.value) == repr([guest, (guest, 1)])
    assert several.value == {guest}


def test_a_member_that_is_gone_is_no_other_member_unless_the_class_says_so():
    register = LWWRegister("a")
    register.assign(numbered("ADMIN GUEST OWNER").GUEST)
    assert as_json(register.value) == {"typed_value": ["equal.Role", 2]}
    numbered("ADMIN OWNER")
    assert type(register.value) is EncodedValue
    for members in ("VISITOR = auto(); GUEST = VISITOR", "ADMIN = 1; VISITOR = 2"):
        role = declared(members)
        assert register.value is role.VISITOR


@pytest.mark.parametrize("base", ["Enum", "IntEnum"])
def test_an_element_refuses_auto_and_the_remedy_keeps_it(base):
    elements, role = ORSet("a"), numbered("ADMIN GUEST", base)
    with pytest.raises(TypeError, match="ADMIN = 1, GUEST = 2"):
        elements.add(role.GUEST)
    assert not elements.version
    elements.add(declared("ADMIN = 1; GUEST = 2", base).GUEST)  # the bytes that 0.3.0 stored for it
    role = declared("OWNER = 3; ADMIN = 1; GUEST = 2", base)
    assert elements.value == {role.GUEST}
    role = numbered("ADMIN GUEST", base)
    elements.remove(role.GUEST)
    assert not elements.value


def test_combined_flags_refuse_auto():
    rights, register = numbered("READ WRITE", "Flag"), LWWRegister("a")
    with pytest.raises(TypeError, match="READ = 1, WRITE = 2"):
        register.assign(rights.READ | rights.WRITE)
    assert not register.version


def test_auto_is_found_in_an_enum_of_another_module_and_in_one_without_a_body(tmp_path, monkeypatch):
    source = "from enum import Enum, auto as n\nclass Counted(Enum): A = n()\nclass Written(Enum): A = 1\n"
    (tmp_path / "their_enums.py").write_text(source)
    monkeypatch.syspath_prepend(tmp_path)
    module: ModuleType = __import__("their_enums")
    ORSet("a").add(storable(module.Written).A)
    for cls in (module.Counted, Enum("Bodiless", "A B")):
        with pytest.raises(TypeError, match="auto"):
            ORSet("a").add(storable(cls).A)
    del sys.modules["their_enums"]
