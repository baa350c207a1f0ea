"""`replace` stores what a form has changed, or says that it cannot see it. A secret is not stored as its stars."""

from copy import copy, deepcopy
from dataclasses import dataclass, replace

import msgspec
import pydantic
import pytest

from crdts import ORMap, Text
from replication import RequestIdError
from replication.records.shown import KEPT_MAX
from tests.unit.replication.records.devices import Inspection, Part, alone

pytestmark = pytest.mark.anyio


class Basket(msgspec.Struct):
    items: list[str]


class Login(pydantic.BaseModel):
    passwords: list[pydantic.SecretStr]


@pytest.mark.slow
@pytest.mark.parametrize("source", ["insert", "get", "find"])
@pytest.mark.parametrize("copied", [lambda shown: shown, copy, lambda shown: replace(shown, parts=[*shown.parts])])
async def test_a_change_that_has_also_changed_the_original_is_refused(device, source, copied):
    things, inserted = device.things, Inspection("Mill", parts=[Part("valve")])
    mill = await things.insert(inserted)
    shown = {"insert": inserted, "get": await things.get(mill), "find": (await things.find())[mill]}[source]
    changed = copied(shown)
    changed.parts[0].sizes.append(1)
    with pytest.raises(ValueError, match=r"share Inspection\.parts"):
        await things.replace(mill, changed, was=shown)


@pytest.mark.slow
async def test_a_shallow_copy_whose_shared_parts_are_unchanged_is_stored(device, caplog):
    things = device.things
    mill = await things.insert(Inspection("Mill"))
    shown = await things.get(mill)
    async with things.edit(mill) as record:
        record.tags.add("urgent")
    await things.replace(mill, shown, was=shown)
    await things.replace(mill, saved := replace(shown, score=1), was=shown)
    await things.replace(mill, replace(saved, status="done"), was=saved)
    assert await things.get(mill) == Inspection("Mill", status="done", score=1, tags={"urgent"})
    assert "share" not in caplog.text


@pytest.mark.slow
async def test_a_correct_form_without_weak_references_gets_no_warning(tmp_path, caplog):
    async with alone(tmp_path, Basket) as (_, _, things):
        basket = await things.insert(shown := Basket([]))
        (changed := deepcopy(shown)).items.append("milk")
        await things.replace(basket, changed, was=shown)
        await things.replace(basket, copy(shown), was=shown)
        assert await things.get(basket) == changed
        assert "share" not in caplog.text


@pytest.mark.slow
async def test_a_secret_is_refused(tmp_path):
    async with alone(tmp_path, Login) as (_, _, things):
        with pytest.raises(ValueError, match="only the stars"):
            await things.insert(Login(passwords=["hunter2"]))


@pytest.mark.slow
async def test_a_form_that_is_sent_twice_with_one_request_id_counts_once(device):
    things = device.things
    mill = await things.insert(shown := Inspection("Mill"))
    for form_id in ("first", "first", "second"):
        await things.replace(mill, replace(shown, visits=1), was=shown, request_id=form_id)
    assert (await things.get(mill)).visits == 2


@pytest.mark.slow
async def test_a_corrected_form_with_a_used_request_id_is_refused(device):
    things = device.things
    mill = await things.insert(shown := Inspection("Mill"))
    await things.replace(mill, sent := replace(shown, site="Old Mil"), was=shown, request_id="form")
    with pytest.raises(RequestIdError, match="another change"):
        await things.replace(mill, replace(shown, site="Old Mill"), was=shown, request_id="form")
    await things.replace(mill, sent, was=await things.get(mill), request_id="form")  # a handler that reads it again
    assert await things.get(mill) == sent


@pytest.mark.slow
async def test_a_repair_can_be_repeated_with_its_request_id(device):
    things = device.things
    mill = await things.insert(Inspection("Mill"))
    [key] = await device.node.replicator.keys("calliope:record:").run_collect()
    await device.node.replicator.update(key, ORMap, lambda value: value.update("visits", Text, lambda t: t.set("x")))
    for _ in range(2):
        await things.replace(mill, repaired := Inspection("Mill", visits=2), request_id="repair")
    with pytest.raises(ValueError, match="would overwrite"):
        await things.replace(mill, Inspection("Dam"), request_id="another")
    assert await things.get(mill) == repaired


@dataclass(slots=True)
class Visit:
    site: str
    defects: list[str]


@pytest.mark.parametrize("is_forgotten", [False, True])
async def test_a_shallow_copy_of_a_record_with_slots_loses_no_change(tmp_path, is_forgotten):
    async with alone(tmp_path, Visit) as (_, _, visits):
        await visits.insert(Visit("Mill", []), id="mill")
        shown = await visits.get("mill")
        for _ in range(KEPT_MAX if is_forgotten else 0):
            await visits.get("mill")
        changed = replace(shown, site="Old mill")
        changed.defects.append("gas leak")
        with pytest.raises(ValueError, match=r"share Visit.defects, so .* nothing was written. Change a copy.deepcopy"):
            await visits.replace("mill", changed, was=shown)
        assert await visits.get("mill") == Visit("Mill", [])


async def test_a_shallow_copy_of_a_record_with_slots_keeps_the_change_of_a_colleague(tmp_path):
    async with alone(tmp_path, Visit) as (_, _, visits):
        await visits.insert(Visit("Mill", []), id="mill")
        shown = await visits.get("mill")
        async with visits.edit("mill") as visit:
            visit.defects.append("rust")
        await visits.replace("mill", replace(shown, site="Old mill"), was=shown)
        assert await visits.get("mill") == Visit("Old mill", ["rust"])


async def test_a_shallow_copy_of_a_record_from_a_web_form_keeps_the_change_of_a_colleague(tmp_path):
    async with alone(tmp_path) as (_, _, things):
        await things.insert(Inspection("Mill", tags={"rust"}), id="mill")
        shown = Inspection("Mill")
        await things.replace("mill", replace(shown, site="Old mill"), was=shown)
        assert await things.get("mill") == Inspection("Old mill", tags={"rust"})
