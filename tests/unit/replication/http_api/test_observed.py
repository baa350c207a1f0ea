"""Changes over HTTP that are based on a version, and indexes in UTF-16 units."""

import json
import re

import pytest

from crdts import RGA, Text
from replication.http_api.keys.observed import OBSERVED_MAX, ObservedValues
from replication.keys.expiry_times import EXPIRY
from tests.unit.replication.http_api.http_nodes import api, two_apis

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def seen(api, key):
    """Return the version that another client sees, and close its connection."""
    async with api.client.get(f"/keys/{key}", headers={"Connection": "close"}) as response:
        return response.headers["ETag"].strip('"')


async def fill(api, key="list", *items):
    for item in items:
        await api.do(key, "RGA", "append", item)


@pytest.mark.slow
async def test_an_index_follows_the_item_that_the_client_saw():
    async with api() as berlin:
        await fill(berlin, "list", "bread", "milk")
        version = await seen(berlin, "list")
        await berlin.do("list", "RGA", "insert", 0, "insulin")
        await berlin.do("list", "RGA", "delete", 0, observed=version)
        assert await berlin.value("list") == ["insulin", "milk"]
        await berlin.do("list", "RGA", "insert", 1, "butter", observed=version)  # before milk, as it was then
        assert await berlin.value("list") == ["insulin", "butter", "milk"]
        await berlin.do("list", "RGA", "delete", 0, observed=version)  # it is gone already
        assert await berlin.value("list") == ["insulin", "butter", "milk"]


@pytest.mark.slow
async def test_a_removal_spares_what_the_client_has_not_seen():
    async with api() as berlin:
        await berlin.do("cart", "ORSet", "add", "milk")
        version = await seen(berlin, "cart")
        await berlin.do("cart", "ORSet", "add", "milk")
        await berlin.do("cart", "ORSet", "remove", "milk", observed=version)
        assert await berlin.value("cart") == ["milk"]


async def test_every_node_knows_the_version_of_its_current_value():
    async with two_apis() as (berlin, lisbon):
        await fill(berlin, "list", "bread", "milk")
        done = await berlin.do("list", "RGA", "append", "salt")
        version = await seen(berlin, "list")
        async with lisbon.client.get(f"/keys/nothing?type=RGA&version={done['version']}") as response:
            assert response.status == 200
        await lisbon.do("list", "RGA", "delete", 0, observed=version)
        assert await lisbon.value("list") == ["milk", "salt"]
        refused = await lisbon.do("list", "RGA", "delete", 0, observed=version, status=409)
        assert "read the key again" in refused["error"]
        await lisbon.do("list", "Text", "delete", 0, observed="unknown", status=409)


async def test_a_change_is_refused_if_the_value_is_no_longer_the_one_in_if_match():
    async with api() as berlin:
        body = {"type": "GCounter", "method": "increment"}
        await berlin.post("/keys/k", **body)
        headers = {"If-Match": f'"{await seen(berlin, "k")}"'}
        for status in (200, 412):
            async with berlin.client.post("/keys/k", json=body, headers=headers) as response:
                assert response.status == status
        assert await berlin.value("k") == 2


@pytest.mark.parametrize("is_in_a_map", [False, True])
@pytest.mark.parametrize("crdt_type", ["RGA", "Text"])
async def test_a_deletion_that_may_mean_another_item_is_refused(crdt_type, is_in_a_map):
    async def do(method, *arguments, status=200, close=False):
        body = {"type": crdt_type, "method": method, "arguments": arguments}
        if is_in_a_map:
            body = {"type": "ORMap", "method": "update", "arguments": ["inner", body]}
        headers = {"Connection": "close"} if close else None
        async with berlin.client.post("/keys/k", json=body, headers=headers) as response:
            assert response.status == status, await response.text()

    async with api() as berlin:
        await do("insert", 0, "bc")
        await do("insert", 0, "a")
        await seen(berlin, "k")
        await do("insert", 0, "x", close=True)
        await do("delete", 0, status=409)
        await seen(berlin, "k")
        await do("delete", 0)


@pytest.mark.slow
async def test_a_move_that_may_mean_another_item_is_refused():
    async with api() as berlin:
        await fill(berlin, "list", "a", "b", "c")
        await seen(berlin, "list")
        body = {"type": "RGA", "method": "insert", "arguments": [0, "x"]}
        async with berlin.client.post("/keys/list", json=body, headers={"Connection": "close"}):
            pass
        await berlin.do("list", "RGA", "move", 1, 0, status=409)
        await berlin.do("list", "RGA", "move", 1, 0, observed=await seen(berlin, "list"))
        assert await berlin.value("list") == ["a", "x", "b", "c"]


async def test_a_connection_is_not_taken_for_a_client():
    async with api() as berlin:
        await fill(berlin, "list", "b")
        assert await berlin.value("list") == ["b"]
        await berlin.do("list", "RGA", "insert", 0, "a")  # perhaps another client of the same proxy
        await berlin.do("list", "RGA", "delete", 0, status=409)
        assert await berlin.value("list") == ["a", "b"]


async def test_half_an_emoji_is_refused_with_a_reason():
    body = '{"type": "Text", "method": "set", "arguments": ["%s"]}'
    async with api() as berlin:
        for text, reason in ((r"\ud83d", "half of a surrogate pair"), (r"\ud83d\ude00", ""), ('"', "JSON")):
            async with berlin.client.post("/keys/t", data=body % text) as response:
                assert reason in (await response.json()).get("error", "")
                assert (response.status == 200) == (not reason)
        assert await berlin.value("t") == "😀"


async def test_a_key_can_expire():
    async with api() as berlin:
        await berlin.do("session", "GCounter", "increment", expires_after=0)
        await berlin.node.replicator.wait_until("session", lambda visits: visits.value == 0)
        assert (await berlin.get("/keys"))["keys"] == []
        await berlin.do("session", "GCounter", "increment", expires_after=-1, status=400)


async def test_offsets_can_be_utf_16_units():
    async with api() as berlin:
        await berlin.do("t", "Text", "insert", 0, "a😀b", offsets="utf-16")
        await berlin.do("t", "Text", "insert", 3, "-", offsets="utf-16")
        await berlin.do("t", "Text", "insert", 2, "+")
        assert await berlin.value("t") == "a😀+-b"
        refused = await berlin.do("t", "Text", "insert", 2, "x", offsets="utf-16", status=400)
        assert "offset 2 is within a character" in refused["error"]
        await berlin.do("t", "Text", "insert", 7, "x", offsets="utf-16", status=400)
        await berlin.do("t", "Text", "delete", 1, 3, offsets="utf-16")
        assert await berlin.value("t") == "a-b"
        nested = {"type": "Text", "method": "insert", "arguments": [0, "😀"]}
        await berlin.do("m", "ORMap", "update", "t", nested, offsets="utf-16")
        nested["arguments"] = [2, "!"]
        await berlin.do("m", "ORMap", "update", "t", nested, offsets="utf-16")
        assert await berlin.value("m") == {"t": "😀!"}
        await berlin.do("t", "Text", "insert", 0, "x", offsets="bytes", status=400)


async def test_a_feed_of_many_keys_says_what_has_changed():
    async with api() as berlin:
        await fill(berlin, "cart-a", "milk")
        await fill(berlin, "other", "x")
        async with berlin.client.get("/updates?prefix=cart-") as response:
            lines = response.content
            first = {"key": "cart-a", "type": "RGA", "value": ["milk"], "origin": None}
            assert await element(lines) == {**first, "changes": [[[0], [], ["milk"]]]}
            await berlin.do("cart-b", "Text", "set", "hi")
            assert (await element(lines))["changes"] == [[[0], "", "hi"]]


async def element(lines):
    """Return the next element of a feed."""
    while not (line := (await lines.readline()).strip()):
        pass
    return json.loads(line)


async def test_a_feed_names_versions_if_asked_to():
    async with api() as berlin:
        await fill(berlin, "list", "b")
        async with berlin.client.get("/keys/list/feed?observed=true") as response:
            shown = await element(response.content)
        assert shown["value"] == ["b"]
        await berlin.do("list", "RGA", "insert", 0, "a")
        await berlin.do("list", "RGA", "delete", 0, observed=shown["observed"])
        assert await berlin.value("list") == ["a"]
        assert "true or false" in (await berlin.get("/keys/list/feed?observed=1", status=400))["error"]


def test_the_values_that_are_kept_are_limited():
    values, text = ObservedValues(), Text("a")
    first = values.add("0", text, 1)
    assert values.find("0", first) == text
    for number in range(OBSERVED_MAX):
        values.add(str(number + 1), RGA("a"), 1)
    assert values.find("0", first) is None
    last = values.add("large", text, 10**9)
    assert values.find("large", last) is None
    assert values._byte_count == 0


async def test_a_key_expires_also_if_too_few_replicas_confirm_its_change():
    async with api() as berlin:
        await berlin.do("session", "GCounter", "increment", expires_after=0, replicas=2, timeout=0.01, status=504)
        await berlin.node.replicator.wait_until("session", lambda visits: visits.value == 0, timeout=60)


async def test_the_quorum_of_a_change_holds_its_time_too():
    async with two_apis() as (berlin, lisbon):
        await berlin.do("session", "GCounter", "increment", expires_after=3600, replicas=2)
        assert lisbon.node.journal.store.vector == berlin.node.journal.store.vector


async def test_observed_can_be_the_etag_as_the_header_has_it():
    async with api() as berlin:
        await fill(berlin, "list", "bread", "milk")
        version = await seen(berlin, "list")
        await berlin.do("list", "RGA", "delete", 0, observed=f'"{version}"')
        await berlin.do("list", "RGA", "delete", 1, observed=f'W/"{version}"')  # a proxy that compresses adds W/
        assert await berlin.value("list") == []


async def test_rights_that_were_spent_since_the_observed_version_are_a_conflict():
    async with api() as berlin:
        await berlin.do("stock", "BoundedCounter", "increment", 5)
        version = await seen(berlin, "stock")
        await berlin.do("stock", "BoundedCounter", "decrement", 4)
        refused = await berlin.do("stock", "BoundedCounter", "decrement", 4, observed=version, status=409)
        assert (refused["required"], refused["available"]) == (4, 1)


async def test_a_deletion_with_if_match_spares_a_key_that_has_changed():
    async def deleted(version):
        async with berlin.client.delete("/keys/list", headers={"If-Match": version}) as response:
            return response.status

    async with api() as berlin:
        assert await deleted("*") == 412
        await berlin.do("list", "RGA", "append", "bread", expires_after=3600)
        version = await seen(berlin, "list")
        await fill(berlin, "list", "milk")
        assert await deleted(f'"{version}"') == 412
        assert await berlin.value("list") == ["bread", "milk"]
        assert await deleted(f'"{await seen(berlin, "list")}"') == 200
        assert (await berlin.get("/keys"))["keys"] == []
        times = await berlin.node.replicator.updates(prefix=EXPIRY).take(1).run_collect()
        assert times[0].value.value == {}


async def test_a_look_at_a_key_on_the_web_page_is_not_the_last_read():
    async with api() as berlin:
        for job in ("a", "b", "c"):
            await berlin.do("jobs", "RGA", "append", job)
        script = await (await berlin.client.get("/ui/files/replicas.js")).text()
        shown = [await berlin.get(path, name="jobs") for path in re.findall(r'ask\("([^"]+)", \{ name\b', script)]
        assert shown[0] == {"type": "RGA", "value": ["a", "b", "c"]}
        for _ in range(2):
            await berlin.do("jobs", "RGA", "delete", 0)
        assert await berlin.value("jobs") == ["c"]
        await berlin.get("/ui/data/value", 404, name="missing")
