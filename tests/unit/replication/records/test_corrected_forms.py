"""A transaction that repeats its request id with a corrected form is refused. A double click is not."""

import json
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta

import pytest

from calliope.flow.clock import LOOP_CLOCK
from crdts import LWWMap
from replication import RequestId, RequestIdError
from replication.keys.writes.requests import Request, Requests
from replication.records.submitted import SubmittedForms
from tests.helpers.samples import for_each_sample
from tests.unit.replication.records.devices import alone, pair

pytestmark = pytest.mark.anyio


@dataclass(frozen=True)
class Dose:
    milligrams: int = 5
    at: datetime | None = None


SHOWN = Dose()


async def save(device, dose, was=SHOWN, request_id="form"):
    async with device.records.transaction(request_id=request_id) as change:
        await change.replace(device.things, "bed", dose, was=was)


@pytest.fixture
async def ward(tmp_path):
    async with alone(tmp_path, Dose) as device:
        await device.things.insert(SHOWN, id="bed")
        yield device


@pytest.mark.parametrize("corrected", [Dose(10), SHOWN, Dose(100, datetime(2030, 1, 1, 9, 0, 0, 5, UTC))])
@pytest.mark.parametrize("reads_again", [False, True])
async def test_a_correction_is_refused_until_it_has_a_new_id(ward, corrected, reads_again):
    await save(ward, Dose(100))
    with pytest.raises(RequestIdError, match="other values in `replace`"):
        await save(ward, corrected, Dose(100) if reads_again else SHOWN)
    assert await ward.things.get("bed") == Dose(100)
    await save(ward, corrected, Dose(100), "next form")
    assert await ward.things.get("bed") == corrected


async def test_another_replica_refuses_the_correction_too(tmp_path):
    async with pair(tmp_path, Dose) as both:
        await both.anna.things.insert(SHOWN, id="bed")
        await save(both.anna, Dose(100))
        await both.meet()
        await save(both.ben, Dose(100))
        with pytest.raises(RequestIdError):
            await save(both.ben, Dose(10))


@pytest.mark.parametrize("zone", [UTC, None])
async def test_a_double_click_may_set_the_time_and_follow_a_colleague(ward, zone):
    now = datetime.now(zone).replace(microsecond=1)
    await save(ward, Dose(100, now))
    await ward.things.replace("bed", Dose(50), was=Dose(100, now))
    await save(ward, Dose(100, now + timedelta(microseconds=1)))
    assert await ward.things.get("bed") == Dose(50)


async def test_a_double_click_may_read_the_record_again(ward):
    for _ in range(2):
        was = await ward.things.get("bed")
        await save(ward, replace(was, milligrams=100), was)
    for _ in range(2):
        async with ward.records.transaction(request_id="halve") as change:
            was = await change.edit(ward.things, "bed")
            await change.replace(ward.things, "bed", Dose(was.milligrams // 2), was=was)
    assert await ward.things.get("bed") == Dose(50)


async def test_a_request_with_a_content_may_draw_new_values(ward):
    for drawn in (1, 2):
        await save(ward, Dose(drawn), request_id=RequestId("form", content=b"the same"))
    assert await ward.things.get("bed") == Dose(1)


@for_each_sample("form-receipts-1.json")
async def test_the_stored_sample_recognises_its_form(ward, sample):
    register = LWWMap("anna")
    for digest, receipt in json.loads(sample.read_text()).items():
        register.assign(bytes.fromhex(digest), receipt)
    assert request_of(ward, Dose(100)).find(register) == "anna"
    with pytest.raises(RequestIdError):
        request_of(ward, Dose(10)).find(register)


def request_of(device, dose):
    forms = SubmittedForms()
    forms.add("calliope:record:things/bed", device.things._shape, dose, was=SHOWN, stored=SHOWN)
    request = Request(Requests("anna", lambda: 0, LOOP_CLOCK, None), "calliope:record:", RequestId("form"), "ORMap")
    request.forms = forms.checksum
    return request
