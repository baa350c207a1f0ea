"""A transaction that repeats its request id with a corrected form is refused. A double click is not."""

import json
from contextlib import aclosing
from dataclasses import dataclass

import pytest

from calliope.flow.clock import LOOP_CLOCK
from crdts import GCounter, LWWMap
from replication import RequestId, RequestIdError
from replication.keys.writes.requests import Request, Requests
from replication.records.turns import TRANSACTIONS
from tests.helpers.samples import for_each_sample
from tests.unit.replication.records.devices import alone, pair

pytestmark = pytest.mark.anyio


@dataclass
class Dose:
    milligrams: int


async def save(device, milligrams, content):
    async with device.records.transaction(request_id=RequestId("form", content=content)) as change:
        await change.insert(device.things, Dose(milligrams))


async def doses(device):
    return [each.milligrams for each in (await device.things.find()).values()]


@pytest.fixture
async def ward(tmp_path):
    async with alone(tmp_path, Dose) as device:
        yield device


@pytest.mark.parametrize("request_id", ["form", RequestId("form"), RequestId("form", age=1)])
async def test_an_id_without_a_content_is_refused_at_its_first_use(ward, request_id):
    with pytest.raises(TypeError, match=r"RequestId\(text, content=…\)"):
        ward.records.transaction(request_id=request_id)


@pytest.mark.parametrize(("first", "corrected"), [(b"100", b"10"), (b"", b"10"), (b"100", b"")])
async def test_each_replica_refuses_a_correction_and_counts_a_repetition_once(tmp_path, first, corrected):
    async with pair(tmp_path, Dose) as both:
        await save(both.anna, 100, first)
        await both.meet()
        for device in (both.anna, both.ben):
            await save(device, 101, first)  # a block may draw new values, such as the time
            with pytest.raises(RequestIdError):
                await save(device, 10, corrected)
            assert await doses(device) == [100]


async def without_content(device):
    """Store a receipt as 0.14.0 did, and return whether the attempt is a repetition."""
    async with aclosing(device.records._backend.session()) as session:
        attempt = await session.take_turn(TRANSACTIONS, 10, RequestId("form", content=b""))
        if not attempt.is_repeated:
            await session.store({})
        return attempt.is_repeated


async def test_a_receipt_without_content_matches_any_content(ward):
    assert not await without_content(ward)
    await save(ward, 100, b"100")
    assert await doses(ward) == []


async def test_the_request_id_of_a_key_gets_no_such_tolerance(ward):
    update = ward.node.replicator.update
    await update("sold", GCounter, GCounter.increment, request_id="sale")
    with pytest.raises(RequestIdError):
        await update("sold", GCounter, GCounter.increment, request_id=RequestId("sale", content=b"other"))


@for_each_sample("form-receipts-1.json")
async def test_the_stored_sample_recognises_its_form(sample):
    register = LWWMap("anna")
    for digest, receipt in json.loads(sample.read_text()).items():
        register.assign(bytes.fromhex(digest), receipt)
    requests = Requests("anna", lambda: 0, LOOP_CLOCK, None)
    assert Request(requests, "calliope:record:", RequestId("form", content=b"100"), "ORMap").find(register) == "anna"
