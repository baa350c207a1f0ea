"""A change with `If-Match` is made only if the condition holds, and no route that changes something ignores one."""

import asyncio

import pytest

from tests.unit.replication.http_api.http_nodes import api, two_apis

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

INCREMENT = {"type": "GCounter", "method": "increment"}


async def etag(api, path="/keys/k"):
    async with api.client.get(path, headers={"Connection": "close"}) as response:
        return response.headers["ETag"]


async def status(api, method, path, /, *conditions, header="If-Match", **body):
    headers = [(header, condition) for condition in conditions]
    async with api.client.request(method, path, json=body or None, headers=headers) as response:
        return response.status


@pytest.mark.parametrize("form", ['W/"{}"', '"{}-gzip"', '"{}-zstd"', 'W/"{}-br-gzip"', '"{};gzip"', '"{}:dtagent1"'])
async def test_a_tag_that_a_proxy_has_changed_names_its_version(form):
    async with api() as berlin:
        await berlin.do("k", "RGA", "append", "bread")
        tag = form.format((await etag(berlin)).strip('"'))
        insertion = {"type": "RGA", "method": "insert", "arguments": [0, "milk"]}
        assert await status(berlin, "POST", "/keys/k", f'"other-gzip", {tag}', **insertion) == 200
        assert await status(berlin, "POST", "/keys/k", tag, **insertion) == 412
        await berlin.do("k", "RGA", "delete", 0, observed=tag)
        assert await berlin.value("k") == ["milk"]
        assert await status(berlin, "DELETE", "/keys/k", tag) == 412
        assert await status(berlin, "DELETE", "/keys/k", form.format((await etag(berlin)).strip('"'))) == 200


async def test_if_match_counts_beside_observed():
    async with api() as berlin:
        await berlin.do("k", "RGA", "append", "bread")
        old = await etag(berlin)
        await berlin.do("k", "RGA", "insert", 0, "milk")
        deletion = {"type": "RGA", "method": "delete", "arguments": [0]}
        assert await status(berlin, "POST", "/keys/k", old, **deletion, observed=old) == 412
        assert await status(berlin, "POST", "/keys/k", old, **deletion, observed="unknown") == 412
        assert await berlin.value("k") == ["milk", "bread"]
        assert await status(berlin, "POST", "/keys/k", await etag(berlin), **deletion, observed=old) == 200
        assert await berlin.value("k") == ["milk"]


@pytest.mark.parametrize("observing", [0, 4, 8])
async def test_of_simultaneous_changes_with_one_version_only_one_is_made(observing):
    async with api() as berlin:
        await berlin.post("/keys/k", **INCREMENT)
        tag = await etag(berlin)
        bodies = [{**INCREMENT, "observed": tag if number < observing else None} for number in range(8)]
        statuses = await asyncio.gather(*[status(berlin, "POST", "/keys/k", tag, **body) for body in bodies])
        assert sorted(statuses) == [200] + [412] * 7
        assert await berlin.value("k") == 2


@pytest.mark.parametrize("is_observed", [False, True])
async def test_a_star_needs_a_key_that_exists(is_observed):
    async def increment():
        observed = await etag(berlin, "/keys/k?type=GCounter") if is_observed else None
        return await status(berlin, "POST", "/keys/k", "*", **INCREMENT, observed=observed)

    async with api() as berlin:
        assert await increment() == 412
        await berlin.post("/keys/k", **INCREMENT)
        assert await increment() == 200
        await berlin.delete("/keys/k")
        assert await increment() == 412
        assert (await berlin.get("/keys"))["keys"] == []


@pytest.mark.slow
async def test_of_simultaneous_deletions_with_a_star_only_one_finds_the_key(monkeypatch):
    async def append_slowly(changes):
        await asyncio.sleep(0.05)  # the other requests arrive while the deletion is not yet durable
        return await append(changes)

    async with api() as berlin:
        await berlin.post("/keys/k", **INCREMENT)
        append = berlin.node.journal.store.append_operations
        monkeypatch.setattr(berlin.node.journal.store, "append_operations", append_slowly)
        statuses = await asyncio.gather(*[status(berlin, "DELETE", "/keys/k", "*") for _ in range(8)])
        assert sorted(statuses) == [200] + [412] * 7


async def test_the_version_of_an_empty_value_lets_only_one_client_create_a_key():
    async with api() as berlin:
        tag = await etag(berlin, "/keys/k?type=GCounter")
        assert [await status(berlin, "POST", "/keys/k", tag, **INCREMENT) for _ in range(2)] == [200, 412]


@pytest.mark.slow
async def test_a_star_does_not_say_which_item_an_index_means():
    async with api() as berlin:
        await berlin.do("k", "RGA", "append", "bread")
        await etag(berlin)
        body = {"type": "RGA", "method": "insert", "arguments": [0, "milk"]}
        await status(berlin, "POST", "/keys/k", "close", header="Connection", **body)
        assert await status(berlin, "POST", "/keys/k", "*", type="RGA", method="delete", arguments=[0]) == 409


@pytest.mark.slow
@pytest.mark.parametrize("method", ["GET", "HEAD", "POST", "DELETE"])
async def test_every_method_of_a_key_reads_the_header_in_the_same_way(method):
    body = INCREMENT if method == "POST" else {}
    async with api() as berlin:
        for lines, expected in [
            (['"other"'], 412),
            (['"*"'], 412),
            ([""], 412),
            (["*"], 200),
            (['"other", {}'], 200),
            (['"other"', "{}"], 200),
            (["W/{}"], 200),
        ]:
            await berlin.post("/keys/k", **INCREMENT)
            tag = await etag(berlin)
            conditions = [line.format(tag) for line in lines]
            assert await status(berlin, method, "/keys/k", *conditions, **body) == expected, lines


async def test_a_conditional_change_waits_for_its_quorum():
    async with two_apis() as (berlin, lisbon):
        await berlin.post("/keys/k", **INCREMENT)
        assert await status(berlin, "POST", "/keys/k", "*", **INCREMENT, replicas=2) == 200
        assert lisbon.node.journal.store.vector == berlin.node.journal.store.vector
        assert await status(berlin, "POST", "/keys/k", "*", **INCREMENT, replicas=3, timeout=0.01) == 504


@pytest.mark.parametrize("kind", ["plain", "replicated"])
async def test_a_stream_matches_only_a_star_and_only_if_it_has_events(kind):
    path, event = "/streams/s/events", {"type": "Noted", "kind": kind}
    async with api() as berlin:
        assert await status(berlin, "POST", path, "*", **event) == 412
        await berlin.post(path, **event)
        assert await status(berlin, "POST", path, '"1"', **event) == 412
        assert await status(berlin, "POST", path, "*", **event) == 200
        assert len((await berlin.get(path))["events"]) == 2


async def test_a_change_with_a_condition_that_its_route_does_not_check_is_refused():
    async with api() as berlin:
        await berlin.post("/keys/k", **INCREMENT)
        for method, path, body in [
            ("POST", "/keys/k", INCREMENT),
            ("DELETE", "/keys/k", {}),
            ("POST", "/streams/s/events", {"type": "Noted"}),
        ]:
            assert await status(berlin, method, path, "*", header="If-None-Match", **body) == 400
        assert await status(berlin, "GET", "/keys/k", '"other"', header="If-None-Match") == 200
        assert await berlin.value("k") == 1
        assert (await berlin.get("/streams"))["streams"] == []
