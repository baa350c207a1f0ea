"""Request ids, deletions in feeds and the end of the present values, over HTTP."""

import json

import pytest

from crdts import LWWMap
from replication.keys.expiry_times import register_of
from tests.unit.replication.http_api.http_nodes import api

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


INCREMENT = {"type": "GCounter", "method": "increment", "arguments": [1]}
NOW = 1_800_000_000


@pytest.mark.slow
async def test_a_repetition_after_a_timeout_counts_once():
    async with api(peers=("nobody",)) as berlin:
        for more in ({}, {"request_age": 1}, {"expires_after": 60}):
            await berlin.post("/keys/n", 504, **INCREMENT, request_id="r", replicas=2, timeout=0.01, **more)
        response = await berlin.client.post("/keys/n", json=INCREMENT, headers={"Idempotency-Key": '"r"'})
        assert response.status == 200
        await berlin.do("n", "GCounter", "increment", 2, request_id="r", status=409)
        await berlin.post("/keys/n", 504, **INCREMENT, request_id="unknown", request_age=1, timeout=0.01)
        await berlin.post("/keys/n", 409, **INCREMENT, request_id="unknown", request_age=601)
        assert await berlin.value("n") == 1
        assert (await berlin.get("/keys"))["keys"] == ["n"]
        await berlin.get("/keys", 403, prefix="calliope:requests:")


@pytest.mark.parametrize("observes", [False, True])
async def test_a_repetition_succeeds_although_its_first_attempt_has_ended_its_condition(observes):
    async with api() as berlin:
        for item in "ab":
            await berlin.do("list", "RGA", "append", item)
        etag = (await berlin.client.get("/keys/list")).headers["ETag"]
        body = {"type": "RGA", "method": "delete", "arguments": [0], "observed": etag if observes else None}
        for request_id, status in (("r", 200), ("r", 200), ("other", 412)):
            sent = {**body, "request_id": request_id}
            assert (await berlin.client.post("/keys/list", json=sent, headers={"If-Match": etag})).status == status
        assert await berlin.value("list") == ["b"]


async def test_a_repeated_deletion_keeps_later_changes():
    async with api() as berlin:
        for _ in range(2):
            await berlin.post("/keys/n", **INCREMENT)
            await berlin.delete("/keys/n", request_id="d")
        assert await berlin.value("n") == 1


async def test_invalid_ids_are_refused():
    async with api() as berlin:
        for wrong in ({"request_id": ""}, {"request_age": "1"}, {"request_id": "r", "request_age": "nan"}):
            await berlin.post("/keys/n", 400, **INCREMENT, **wrong)
            await berlin.delete("/keys/n", 400, **wrong)
        for header in ({"Idempotency-Key": "other"}, {"If-Match": "*"}):
            assert (await berlin.client.delete("/keys/n?request_id=r", headers=header)).status == 400
        assert (await berlin.get("/keys"))["keys"] == []


@pytest.mark.parametrize("path", ["/updates", "/keys/n/feed"])
async def test_a_feed_marks_the_end_of_the_present_and_deletions(path):
    async with api() as berlin:
        await berlin.post("/keys/n", **INCREMENT)
        async with berlin.client.get(path, params={"end_of_present": "true"}) as response:
            lines = (json.loads(line) async for line in response.content if line.strip())
            assert "deleted" not in await anext(lines)
            assert await anext(lines) == {"end_of_present": True}
            await berlin.delete("/keys/n")
            assert (await anext(lines)).items() >= {"key": "n", "value": 0, "deleted": True}.items()
            await lines.aclose()


@pytest.mark.parametrize("order", [("repetition", "other"), ("other", "repetition")])
async def test_a_repetition_does_not_let_a_later_value_of_the_key_expire(order):
    bodies = {"repetition": {"request_id": "r", "expires_after": 3600}, "other": {}}
    async with api() as berlin:
        await berlin.post("/keys/n", **INCREMENT, **bodies["repetition"])
        assert await times_of(berlin, "n") != {}
        await berlin.delete("/keys/n")
        for name in order:
            await berlin.post("/keys/n", **INCREMENT, **bodies[name])
        assert (await berlin.value("n"), await times_of(berlin, "n")) == (1, {})


async def test_a_repetition_sets_no_time():
    async with api() as berlin:
        await berlin.post("/keys/n", **INCREMENT, request_id="r", expires_after=3600)
        await berlin.node.replicator.expire("n", None)
        await berlin.post("/keys/n", **INCREMENT, request_id="r", expires_after=3600)
        assert await berlin.node.replicator.expiry("n") is None


async def times_of(berlin, key):
    return (await berlin.node.replicator.get(register_of(key), LWWMap)).value


@pytest.mark.parametrize("observes", [False, True])
@pytest.mark.parametrize("request_id", [None, "r"])
async def test_one_commit_stores_a_change_and_its_time(monkeypatch, observes, request_id):
    async def note_time_after(changes):
        result = await append(changes)
        left.append(round((await berlin.node.replicator.expiry("n")).timestamp() - NOW))
        return result

    async with api() as berlin:
        store, left = berlin.node.journal.store, []
        await berlin.post("/keys/n", **INCREMENT)
        etag = (await berlin.client.get("/keys/n")).headers["ETag"] if observes else None
        append = store.append_operations
        monkeypatch.setattr(store, "append_operations", note_time_after)
        monkeypatch.setattr(berlin.node.replicator._machinery.clocks, "_wall_clock", lambda: NOW * 1_000_000)
        await berlin.post("/keys/n", **INCREMENT, observed=etag, request_id=request_id, expires_after=30)
        assert left == [30]
        monkeypatch.undo()
