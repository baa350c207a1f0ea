"""A class that may have renamed a field is refused at the start. Classes that only grow or shrink are not."""

import json
from contextlib import asynccontextmanager
from dataclasses import field, make_dataclass
from typing import Annotated, NotRequired, TypedDict
from uuid import uuid4

import attrs
import msgspec
import pydantic
import pytest

from replication import Node
from replication.records import Records, StoredAs
from tests.helpers.samples import for_each_sample

pytestmark = pytest.mark.anyio

TITLE, URGENT, ARCHIVED = ("title", str), ("is_urgent", bool, False), ("is_archived", bool, False)


def task(*fields):
    return make_dataclass("Task", [TITLE, *fields])


@pytest.fixture
async def node():
    async with Node.open("memory://", replica_id="van", offline=True) as opened:
        yield opened


@pytest.fixture
def started(node, tmp_path):
    @asynccontextmanager
    async def start(kind, node=node, **options):
        async with Records.open(node, tmp_path / f"{uuid4()}.index") as records:  # the note is not in the index
            yield await records.collection("tasks", kind, **options)

    return start


@pytest.fixture
def start(started):
    async def each_of(*kinds, **options):
        for kind in kinds:
            async with started(kind, **options):
                pass

    return each_of


async def test_a_renamed_field_is_refused_until_it_keeps_its_stored_name(started, start):
    async with started(first := task(URGENT)) as tasks:
        await tasks.insert(first("milk", True), id="1")
    for _ in range(2):  # a refusal notes nothing
        with pytest.raises(ValueError, match=r"'is_pressing'.*StoredAs\('is_urgent'\).*removed=\['is_urgent'\]"):
            await start(task(("is_pressing", bool, False)))
    async with started(task(("is_pressing", Annotated[bool, StoredAs("is_urgent")], False))) as tasks:
        assert (await tasks.get("1")).is_pressing


@pytest.mark.parametrize("between", [[], [task()], [task(URGENT, ARCHIVED)]], ids=["skipped", "removed", "added"])
async def test_a_removal_and_an_addition_need_removed_in_each_later_release(start, between):
    await start(task(URGENT), *between)
    for _ in range(2):
        with pytest.raises(ValueError, match="lacks the field 'is_urgent'"):
            await start(task(ARCHIVED))
        await start(task(ARCHIVED), removed=["is_urgent"])
    await start(task(URGENT))


async def test_a_new_device_can_go_back_to_a_release_with_a_removed_field(start):
    await start(task(ARCHIVED), removed=["is_urgent"])
    await start(task(URGENT))


@pytest.mark.parametrize(
    "later",
    [
        task(),
        task(URGENT, ARCHIVED),
        task(("hours", int, 0)),
        task(("is_archived", bool)),  # old records are unreadable, which is loud
        task(("is_archived", bool, field(default_factory=lambda: uuid4().int > 0))),
    ],
)
async def test_other_changes_and_their_rollbacks_are_accepted(start, later):
    await start(task(URGENT), later, task(URGENT), later)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (("tags", list[str]), ("labels", list[int])),  # a list begins empty, even without a default
        (("owner", str), ("keeper", str | None, None)),
        (("marks", dict[str, int]), ("scores", frozendict[str, int], frozendict())),
        (("site", make_dataclass("Site", [TITLE])), ("place", make_dataclass("Place", [TITLE]) | None, None)),
    ],
)
async def test_a_type_counts_without_its_details(start, old, new):
    await start(task(old))
    with pytest.raises(ValueError, match=f"lacks the field '{old[0]}'"):
        await start(task(new))


@pytest.mark.parametrize(
    "site",
    [
        lambda name: make_dataclass("Site", [(name, int, 0)]),
        lambda name: attrs.make_class("Site", {name: attrs.field(type=int, default=0)}),
        lambda name: msgspec.defstruct("Site", [(name, int, 0)]),
        lambda name: TypedDict("Site", {name: NotRequired[int]}),
        lambda name: pydantic.create_model("Site", **{name: (int, 0)}),
    ],
    ids=["dataclass", "attrs", "msgspec", "TypedDict", "pydantic"],
)
async def test_a_nested_class_is_compared_too(start, site):
    def holding(name):
        if issubclass(kind := site(name), pydantic.BaseModel):
            return pydantic.create_model("Task", sites=(list[kind], ...))
        return task(("sites", list[kind]))

    await start(holding("floor"))
    with pytest.raises(ValueError, match=r"'Site\.storey'.*its old name"):
        await start(holding("storey"))
    await start(holding("storey"), removed=["Site.floor"])


async def test_a_field_of_a_nested_class_is_no_new_name_for_one_of_the_record(start):
    await start(task(("floor", int, 0)), task(("site", make_dataclass("Site", [("storey", int, 0)]))))


@pytest.mark.parametrize("removed", ["is_urgent", [1], None])
async def test_removed_is_a_list_of_names(start, removed):
    with pytest.raises(TypeError, match="removed is a list"):
        await start(task(), removed=removed)


async def test_the_note_outlasts_an_erasure(start, tmp_path):
    async with Node.open("memory://", replica_id="van", offline=True, keys=tmp_path / "keys.db") as node:
        await start(task(URGENT), node=node)
        await node.journal.forget("ada")
        with pytest.raises(ValueError, match="lacks the field"):
            await start(task(ARCHIVED), node=node)


@for_each_sample("record-fields-1.json")
async def test_the_stored_sample_is_read_and_extended(node, start, sample):
    stored, snapshots = json.loads(sample.read_text()), node.journal.snapshots
    await snapshots.save_snapshot("calliope:fields:tasks", stored, sequence_number=1)
    with pytest.raises(ValueError, match="lacks the field 'is_urgent'"):
        await start(task(ARCHIVED))
    await start(task(URGENT, ARCHIVED))
    assert (await snapshots.load_snapshot("calliope:fields:tasks", dict)).state == stored | {"is_archived": [5, "bool"]}
