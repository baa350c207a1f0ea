"""Fields that are annotated with `Json` merge at any depth."""

from dataclasses import dataclass, field, make_dataclass, replace
from typing import Annotated, Any

import pytest

from crdts import Json, ORMap
from replication.records import form
from replication.records.fields import fields_of
from replication.records.inspection.stored_fields import empty_fields, stored_fields
from tests.unit.replication.records.devices import alone, key_of, pair

pytestmark = pytest.mark.anyio


@dataclass
class Step:
    id: str
    title: str = ""
    done: bool = False


@dataclass
class Project:
    steps: Annotated[list[Step], Json] = field(default_factory=lambda: [Step("default")])
    lead: Annotated[Step | None, Json] = None
    settings: Annotated[dict[str, Any], Json] = field(default_factory=dict)


START = Project([Step("1"), Step("2")], Step("lead"), {"db": {"host": "a", "port": 1}, "size": 1})


@pytest.mark.slow
async def test_edits_at_any_depth_merge_and_a_removal_beats_an_edit_inside(tmp_path):
    async with pair(tmp_path, Project) as both:
        await both.anna.things.insert(START, id="p")
        await both.meet()
        both.cut()
        async with both.anna.things.edit("p") as project:
            project.steps[0].done, project.lead = True, None
            del project.settings["db"]
        async with both.ben.things.edit("p") as project:
            project.steps[0].title, project.lead.done, project.settings["db"]["port"] = "Plan", True, 2
            project.steps.reverse()
        await both.meet()
        wanted = Project([Step("2"), Step("1", "Plan", done=True)], None, {"size": 1})
        for device in (both.anna, both.ben):
            assert await device.things.find("steps ->> '$[1].title' = 'Plan'") == {"p": wanted}
            assert not await device.things.conflicts("p")


async def test_empty_values_are_stored_and_a_stale_form_undoes_nothing(tmp_path):
    empty = Project(steps=[])
    async with alone(tmp_path, Project) as (_, _, things):
        await things.insert(empty, id="p")
        assert await things.find() == {"p": empty} == {"p": await things.get("p")}
        await things.replace("p", START, was=empty)
        await things.replace("p", replace(empty, steps=[Step("3")], settings={"new": [1]}), was=empty)
        wanted = replace(START, steps=[*START.steps, Step("3")], settings=START.settings | {"new": [1]})
        assert await things.get("p") == wanted
        await things.replace("p", replace(wanted, lead=None), was=wanted)
        await things.replace("p", replace(wanted, lead=Step("lead", done=True)), was=wanted)
        assert (await things.get("p")).lead is None


@dataclass
class Earlier:
    name: str = ""


@dataclass
class Later(Earlier):
    lead: Annotated[Step, Json] = field(default_factory=lambda: Step("lead"))
    steps: Annotated[list[Step], Json] = field(default_factory=lambda: [Step("1")])


@pytest.mark.slow
async def test_the_first_edits_of_an_added_field_both_stay(tmp_path):
    async with pair(tmp_path, Later) as both:
        await both.anna.node.replicator.update(
            key_of("p"), ORMap, lambda record: form.insert(fields_of(Earlier), record, {"name": ""})
        )
        await both.meet()
        both.cut()
        async with both.anna.things.edit("p") as record:
            record.lead.done = record.steps[0].done = True
        async with both.ben.things.edit("p") as record:
            record.lead.title = record.steps[0].title = "Plan"
        await both.meet()
        wanted = Later("", Step("lead", "Plan", done=True), [Step("1", "Plan", done=True)])
        assert await both.anna.things.get("p") == wanted == await both.ben.things.get("p")


async def test_readers_without_the_class_see_the_plain_values(tmp_path):
    async with alone(tmp_path, Project) as (node, _, things):
        await things.insert(replace(START, steps=[], lead=None), id="p")
        record = await node.replicator.find(key_of("p"))
        assert stored_fields(record) == ({"lead": None, "settings": START.settings, "steps": []}, [])
        assert empty_fields(record) == {}


@pytest.mark.slow
async def test_a_field_may_be_larger_than_one_operation(tmp_path):
    large = Project(settings={f"k{number}": "x" * 100_000 for number in range(12)})
    async with alone(tmp_path, Project) as (_, _, things):
        await things.insert(large, id="p")
        assert await things.get("p") == large


def fields(hint):
    return fields_of(make_dataclass("Thing", [("part", hint)]))


def inserted(hint, value, name="a"):
    form.insert(fields(hint), record := ORMap(name), {"part": value})
    return record


NESTED = Annotated[dict[str, Any], Json]


@pytest.mark.parametrize(("written", "read"), [(dict, NESTED), (NESTED, dict), (Any, NESTED), (NESTED, Any)])
def test_a_field_that_changes_its_rule_needs_a_new_name(written, read):
    with pytest.raises(ValueError, match="another rule of merging"):
        form.read(fields(read), inserted(written, {"a": 1}))


def write(record, new, newest=None):
    form.write(fields(NESTED), record, form.read(fields(NESTED), record), {"part": new}, newest or record)


def test_a_later_removal_beats_no_part_of_a_dict_that_is_added_concurrently():
    ana = inserted(NESTED, {})
    ben = ana.copy("b")
    ben.use_time(lambda: 9e9)
    write(ana, {"db": {"host": "a", "port": 1}})
    write(ben, {"db": {"port": 2}})
    write(ben, {})
    ana.merge(ben)
    ana.tidy()
    assert form.read(fields(NESTED), ana) == {"part": {"db": {"host": "a", "port": 1}}}


def test_an_edit_beats_a_write_that_arrived_during_it_whatever_the_clocks_show():
    ana = inserted(NESTED, {"a": 0})
    ben = ana.copy("b")
    ana.use_time(lambda: 1.0)
    ben.use_time(lambda: 9e9)
    write(ben, {"a": 1})
    write(ana, {"a": 2}, newest=ben)
    ana.merge(ben)
    assert form.read(fields(NESTED), ana) == {"part": {"a": 2}}
