"""`check_convergence` does to a type what a node does, finds each kind of fault, and names the broken rule."""

import ast
import re
import sys
from collections import OrderedDict
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import ModuleType

import pytest
from hypothesis import strategies as st

from crdts import Crdt, ORMap
from crdts.across_types import forgetting
from crdts.testing import Cluster, Command, Discrepancy, check_convergence, rules
from crdts.testing.scripts import second_process
from crdts.testing.scripts.same_calls import SameCalls
from crdts.testing.scripts.script import Call
from crdts.testing.scripts.stage import Stage
from crdts.testing.scripts.subject import Subject
from tests.helpers.scale import FULL
from tests.property import own_types as own

ROOT = Path(__file__).parents[2]

FAULTS = {
    own.FirstToArrive: rules.VALUE,
    own.DropsUnseen: rules.EFFECT,
    own.EvictsInMethod: rules.CALL,
    own.SurvivesDeletion: rules.RESET,
    own.KeepsOwnTotals: rules.JOIN,
    own.SharesTotals: rules.SHARING,
    own.HandsOutItsDict: rules.LENDING,
    own.LoadsFloats: rules.BYTES,
    own.PassesList: rules.ARGUMENT,
    own.RefusesOwnArgument: rules.ACTIONS,
    own.FoldsUnstable: rules.FOLD,
    own.TrustsClocks: rules.TIME,
    own.OneItemForEachDot: rules.IN_MAP,
    own.SendsItsTotal: rules.ADOPTION,
    own.ComparesVersions: rules.ADOPTION,
    own.ShortensIds: rules.NEW_LOG,
    own.FourWritersAtMost: rules.EFFECT,
    own.ComparesUnknownTimes: rules.EFFECT,
    own.UpdatesTwice: rules.CALL,
}
SLOW_FAULTS = {own.SixteenItemsAtMost: rules.EFFECT, own.HighestHashWins: rules.HASH}


def counterexample(crdt_type, **arguments):
    with pytest.raises(Discrepancy) as failure:
        check_convergence(crdt_type, crdt_type.commands, **arguments)
    return str(failure.value).splitlines()


@pytest.mark.parametrize(
    "crdt_type", [*FAULTS, *(pytest.param(each, marks=pytest.mark.release_check) for each in SLOW_FAULTS)]
)
def test_a_fault_is_found_and_its_rule_is_named_first(crdt_type):
    for seed in range(5 if FULL else 1):
        named = [line for line in counterexample(crdt_type, seed=seed) if line.startswith("rule: ")]
        assert named == [f"rule: {(FAULTS | SLOW_FAULTS)[crdt_type]}"]


@pytest.mark.parametrize("crdt_type", [own.Poll, own.Signed, own.Dice, own.Stamped, own.Numbered, own.Tickets])
def test_a_correct_type_may_depend_on_writers_times_and_chance(crdt_type):
    specification = getattr(crdt_type, "specification", None)
    check_convergence(
        crdt_type, crdt_type.commands, specification=specification, max_examples=100 if FULL else 6, seed=1
    )


def test_a_fault_is_found_if_the_commands_depend_on_the_replica():
    def commands(palette):
        return own.call("put", own.COLOURS) | own.call("drop", st.sampled_from(sorted(palette.value) or ["none"]))

    with pytest.raises(Discrepancy, match="rule: `_effect` gives the same result"):
        check_convergence(own.DropsUnseen, commands, seed=1)


def test_an_argument_that_cannot_be_encoded_is_named():
    with pytest.raises(Discrepancy, match=r"can be encoded: .*\nrule: A method passes only plain values"):
        check_convergence(own.Siblings, st.just(("put", (2**70,))), max_examples=1)


# Counterexamples


def test_a_counterexample_shows_the_merge_and_how_the_states_differ():
    cluster = Cluster(own.KeepsOwnTotals)
    a, b, _ = cluster.members
    cluster.issue(a, Command("add", (1,)))
    cluster.deliver(b, cluster.issued[0])
    cluster.issue(a, Command("add", (2,)))
    cluster.issue(b, Command("add", (4,)))
    cluster.join(b, a)
    with pytest.raises(Discrepancy) as failure:
        cluster.deliver(a, cluster.issued[2])
    assert str(failure.value).splitlines()[4:] == [
        "merge copies: b|a",
        "deliver b→a add 4",
        "expect a.value == b|a.value: 7 != 5",
        'note: b|a had seen the same calls after "merge copies: b|a"',
        "note: their states differ: _dump()['a'] is 3 != 1",
        f"rule: {rules.JOIN}",
    ]


def test_an_outdated_cache_is_named_first_when_a_restart_shows_it():
    cluster = Cluster(own.KeepsCacheAfterReset)
    a = cluster.members[0]
    cluster.issue(a, Command("put", ("red",)))
    cluster.issue(a, Command("clear"))
    with pytest.raises(Discrepancy, match="\nrule: `value` depends only on the state"):
        cluster.read_back(a)


def test_a_reset_is_named_when_an_older_state_brings_back_what_it_removed():
    subject = Subject(own.ResetsAllTotals, own.Tally.commands, None, 3, ())
    with pytest.raises(Discrepancy, match="rule: `_reset` removes everything"):
        SameCalls(subject, [Command("add", (1,))]).check()


def test_the_manual_states_every_rule_in_the_same_words():
    page = " ".join((ROOT / "docs/reference/details/own-crdts.md").read_text().split())
    assert [
        rule for name, rule in vars(rules).items() if name.isupper() and type(rule) is str and rule not in page
    ] == []


# The second process


def samples(crdt_type):
    subject = Subject(crdt_type, crdt_type.commands, None, 3, ())
    for pair in (("red", "green"), ("green", "blue"), ("blue", "red")):
        stage = Stage(
            subject, tuple(Call(name, Command("put", (item,))) for name, item in zip("ab", pair, strict=True))
        )
        stage.play()
        yield second_process.sample_of(stage)


@pytest.mark.slow
def test_a_second_process_finds_a_value_that_depends_on_hashes():
    with pytest.raises(Discrepancy, match="another PYTHONHASHSEED"):
        second_process.check_in_second_process(own.HighestHashWins, [*samples(own.HighestHashWins)])


@pytest.mark.slow
def test_a_second_process_accepts_an_equal_value_that_prints_differently():
    second_process.check_in_second_process(own.Wrapped, [*samples(own.Wrapped)])


@pytest.mark.slow
def test_a_limit_that_the_test_has_lowered_is_no_dependence_on_hashes(monkeypatch):
    monkeypatch.setattr(own.FirstFew, "LIMIT", 1)
    second_process.check_in_second_process(own.FirstFew, [*samples(own.FirstFew)])


@pytest.mark.slow
def test_a_second_process_finds_a_module_that_was_imported_from_its_file(tmp_path, monkeypatch):
    """`pytest --import-mode=importlib` imports test modules in this way."""
    path = tmp_path / "test_type.py"
    path.write_text(f"import {own.__name__} as own\nclass FromFile(own.HighestHashWins): pass")
    spec = spec_from_file_location("not_on_the_path.test_type", path)
    module = module_from_spec(spec)
    monkeypatch.setitem(sys.modules, "not_on_the_path", ModuleType("not_on_the_path"))
    monkeypatch.setitem(sys.modules, spec.name, module)
    spec.loader.exec_module(module)
    with pytest.raises(Discrepancy, match="another PYTHONHASHSEED"):
        second_process.check_in_second_process(module.FromFile, [*samples(module.FromFile)])


def test_a_type_that_no_other_process_can_import_is_checked_without_one():
    class Local(own.HighestHashWins):
        pass

    second_process.check_in_second_process(Local, [*samples(Local)])


# What the library prevents


@pytest.mark.parametrize("mapping", [dict, OrderedDict])
def test_a_caller_that_changes_its_argument_afterwards_changes_no_replica(mapping):
    settings = mapping(levels={"bass": 1})
    alone, in_map = own.Siblings("a"), ORMap("a")
    operation = alone.put((settings,))
    in_map.update("k", own.Siblings, lambda value: value.put((settings,)))
    settings["levels"]["bass"] = 9
    assert alone.value == in_map["k"] == [operation.argument] == [({"levels": {"bass": 1}},)]


def test_clear_names_a_missing_reset_and_changes_nothing():
    tally, sent = own.Tally("a"), []
    tally.listen(sent.append)
    with pytest.raises(NotImplementedError, match="Tally has no method `_reset`"):
        tally.clear()
    assert (sent, tally.version) == ([], {})
    assert tally.add(1).counter == 1


# The kit and the node

NOT_IN_THE_KIT = {
    **dict.fromkeys(["listen", "use_owners", "_root", "type_name"], "runs no method that an author writes"),
    **dict.fromkeys(
        ["count", "count_as_seen", "count_as_unseen", "has_seen", "has_seen_any", "having_seen", "own_and_others"],
        "only reads or changes the version",
    ),
    **dict.fromkeys(["highest_clock", "undone_of"], "only for the library's own lists and counters"),
    **dict.fromkeys(["_holds_places", "_keeps_dots"], "only for the library's own lists and counters"),
    **dict.fromkeys(["_clock", "_prepare"], "a node has attributes of its own with these names"),
    **dict.fromkeys(["_may_miss", "_only_visits"], "changes no value: it decides whether a node checks a repetition"),
    "is_tidy": "calls `_waste`, as `tidy` does",
    "adopt": "`_adopt_from` calls it",
}


def attributes_used_in(folder):
    trees = [ast.parse(file.read_text()) for file in (ROOT / folder).rglob("*.py")]
    return {node.attr for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Attribute)}


def test_the_kit_uses_everything_of_a_type_that_a_node_uses():
    """If this fails, a node does something new. Do it in the kit too, or say why no type can get it wrong."""
    functions = re.findall(r"^def ([a-z]\w*)", Path(forgetting.__file__).read_text(), re.MULTILINE)
    offered = {name for name in (*dir(Crdt), *functions) if not name.startswith("__")}
    used = offered & attributes_used_in("replication/keys")
    assert {"apply", "merge", "_adopt_from", "use_time", "forget", "clear"} <= used
    assert used - attributes_used_in("crdts/testing") - NOT_IN_THE_KIT.keys() == set()
