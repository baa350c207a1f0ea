"""Each CRDT type is in each list of types. A failure names the list; CONTRIBUTING has the checklist.

Where a type may be missing from a list, a table here names it with the reason. So a new type forces a decision.
"""

import re
from importlib import import_module
from pkgutil import walk_packages

import pytest

import crdts
from crdts import Crdt, Json, ORMap
from crdts.crdt_type import _OWN_MODULES, _types
from crdts.elements import results
from crdts.testing.order import _orders_in
from crdts.undo.parts import REVERSIBLE, _Irreversible, picture_of
from replication.commands.repair.carrying import _CARRIERS
from replication.commands.repair.retries import counts_twice
from replication.http_api.keys.operations import METHODS, change_of, shown_name
from replication.records.fields import _BY_ANNOTATION, _BY_TYPE, _ONLY_IN_KEYS
from replication.records.form import _CHANGE, EMPTY
from tests.architecture.imports import ROOT
from tests.property.choices import Choices
from tests.property.crdt_mutants import MUTANTS
from tests.property.crdt_subjects import SUBJECTS

for module in walk_packages(crdts.__path__, "crdts."):  # also a module that no list names yet
    import_module(module.name)


def own_types(base: type = Crdt) -> set[type[Crdt]]:
    found = {each for child in base.__subclasses__() for each in (child, *own_types(child))}
    return {each for each in found if each.__module__.startswith("crdts.") and not each.__name__.startswith("_")}


TYPES = sorted(own_types(), key=lambda each: each.__name__)
every_type = pytest.mark.parametrize("crdt_type", TYPES, ids=lambda each: each.__name__)

COUNTERS = {"GCounter", "PNCounter", "BoundedCounter"}
SETS = {"GSet", "TwoPhaseSet", "ORSet", "RWSet"}
FLAGS = {"EWFlag", "DWFlag"}
REGISTERS = {"LWWRegister", "MVRegister"}

STORED_WITHOUT_PREFIX = {*COUNTERS, *SETS, *FLAGS, *REGISTERS, "LWWMap", "ORMap", "ORList", "RGA", "Text"}
"""The types of 0.6.0. Never add one: an application may have a type of its own under the name of a new class."""

WITHOUT_UNDO = {*COUNTERS, "GSet", "TwoPhaseSet", "MVRegister"}
"""They have no inverse operation. A `PNCounter` has undo only inside a map or list."""

COUNTING_TWICE = {*COUNTERS, "ORMap", "ORList", "RGA", "Text", "RichText", "Tree", "Json"}
"""A change that both sides of a fork have made can show twice in them."""

IN_NO_RECORD = {*COUNTERS, *SETS, *FLAGS, *REGISTERS, "ORMap", "ORList"} - {"PNCounter", "ORSet"}
"""No annotation stands for them, and the error lists the annotations."""


def values_of(crdt_type):
    """Yield a value of a type after each of some random commands."""
    for subject in [each for each in SUBJECTS.values() if each.crdt_type is crdt_type]:
        value = crdt_type("a")
        for number in range(40):
            try:
                subject.commands(Choices(bytes([number * 37 % 256, number])), value)(value)
            except subject.refusals:
                continue
            yield value


def test_the_search_finds_the_types():
    assert {each.__name__ for each in TYPES} > STORED_WITHOUT_PREFIX


@every_type
def test_it_is_exported_and_found_by_its_stored_name(crdt_type):
    name = crdt_type.__name__
    assert name in crdts.__all__, "export it from crdts/__init__.py"
    assert getattr(crdts, name) is crdt_type
    stored_name = name if name in STORED_WITHOUT_PREFIX else f"crdts.{name}"
    assert crdt_type.type_name == stored_name, f"give the class type_name={stored_name!r}"
    assert crdt_type.type_name in _types
    modules = [f"crdts.{each}" for each in _OWN_MODULES.split()]
    assert crdt_type.__module__ in [*modules, "crdts.counters.plain"], "add its module to _OWN_MODULES"


@every_type
def test_it_has_a_specification_and_commands_for_the_random_stories(crdt_type):
    assert any(each.crdt_type is crdt_type and each.specification for each in SUBJECTS.values()), "add it to SUBJECTS"


@every_type
def test_it_has_a_planted_bug(crdt_type):
    assert crdt_type in {mutant.__base__ for mutant in MUTANTS}, "add one to tests/property/crdt_mutants.py"


@every_type
def test_its_methods_can_be_called_over_http(crdt_type):
    name = crdt_type.__name__
    assert name in METHODS, "add it to METHODS"
    assert shown_name(crdt_type.type_name) == name
    assert all(callable(getattr(crdt_type, method)) for method in METHODS[name])
    assert change_of(name, "clear", [])[0] is crdt_type


@every_type
def test_a_repair_carries_it(crdt_type):
    assert crdt_type.type_name in _CARRIERS, "add it to _CARRIERS"
    assert counts_twice(crdt_type("a")) == (crdt_type.__name__ in COUNTING_TWICE), (
        "add it to _IDEMPOTENT if repeating a change does no harm, and otherwise to COUNTING_TWICE here"
    )


@every_type
def test_it_has_undo_or_is_known_to_have_none(crdt_type):
    has_undo = crdt_type.__name__ not in WITHOUT_UNDO
    assert issubclass(crdt_type, REVERSIBLE) == has_undo, "add it to REVERSIBLE, or to WITHOUT_UNDO here"
    assert isinstance(picture_of(crdt_type("a")), _Irreversible) != has_undo, "add it to picture_of"


@every_type
def test_records_take_it_or_are_known_to_refuse_it(crdt_type):
    is_field = crdt_type in (*_BY_TYPE.values(), *_BY_ANNOTATION)
    answers = [is_field, crdt_type.type_name in _ONLY_IN_KEYS, crdt_type.__name__ in IN_NO_RECORD]
    assert sum(answers) == 1, "make it a field in replication/records/fields.py, or add it to IN_NO_RECORD here"
    merges = is_field and crdt_type is not Json  # a document is stored as a map, by `records/documents.py`
    assert (crdt_type in EMPTY) == merges, "a field's type belongs in EMPTY in replication/records/form.py"
    assert (crdt_type in _CHANGE) == merges, "a field's type belongs in _CHANGE in replication/records/form.py"


@every_type
def test_a_function_that_returns_a_new_value_is_told_the_methods(crdt_type):
    calls = next((calls for ending, calls in results._CALLS.items() if crdt_type.type_name.endswith(ending)), None)
    advice = "add it to _CALLS in crdts/elements/results.py, where the first ending that matches counts"
    assert calls, advice
    assert [method for method in re.split(", | or ", calls) if not hasattr(crdt_type, method)] == [], advice


@every_type
def test_the_kit_checks_the_order_of_the_lists_and_texts_in_it(crdt_type):
    has_sequences = has_orders = False
    for value in values_of(crdt_type):
        has_sequences |= any(True for _ in value._sequences())
        has_orders |= any(True for _ in _orders_in(value, ()))
    assert has_orders == has_sequences, "add it to _orders_in, and give it _sequences"


@every_type
def test_it_can_be_a_value_of_a_map(crdt_type):
    outer = ORMap("a")
    outer.update("k", crdt_type, lambda _: None)
    assert ORMap.from_bytes(outer.to_bytes(), "b").value == {"k": crdt_type("a").value}


@every_type
def test_the_manual_lists_it(crdt_type):
    def page(name):
        return (ROOT / "docs" / name).read_text()

    name = crdt_type.__name__
    assert re.search(rf"^\|.*`{name}`.*\|$", page("replicas/crdts.md"), re.MULTILINE), "add it to the table of types"
    in_reference = f"::: crdts.{name}\n" in page("reference/crdts/simple.md") + page("reference/crdts/nested.md")
    assert in_reference, "add it to a page in docs/reference/crdts"
    has_format = name in STORED_WITHOUT_PREFIX or f"`crdts.{name}`" in page("internals/all-stored-formats.md")
    assert has_format, "give it a row in docs/internals/all-stored-formats.md"
