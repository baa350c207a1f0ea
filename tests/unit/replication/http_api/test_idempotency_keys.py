"""An event with the header `Idempotency-Key` is stored once for each key, stream and type."""

import asyncio
from hashlib import sha256

import msgspec
import pytest

from calliope import UntypedEvent
from replication import Node
from replication.transports.memory import MemoryNetwork
from tests.helpers.waiting import until
from tests.unit.personal.people import ADA, Registered
from tests.unit.replication.http_api.http_nodes import api, api_of, node_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

both_kinds = pytest.mark.parametrize("kind", ["plain", "replicated"])


async def append(shop, event_type, key="checkout", status=200, **body):
    headers = {"Idempotency-Key": key}
    async with shop.client.post("/streams/order/events", json={"type": event_type, **body}, headers=headers) as answer:
        assert answer.status == status, await answer.text()
        return await answer.json()


async def stored(shop):
    return [event["type"] for event in (await shop.get("/streams/order/events"))["events"]]


@both_kinds
async def test_concurrent_requests_and_their_retries_store_each_type_once(tmp_path, kind):
    types = ["Paid", "Placed", "Sent"] * 3
    async with Node.open(tmp_path / "shop.db", replica_id="shop") as node, api_of(node) as shop:
        sent = [append(shop, each, kind=kind, data={"order": 7}) for each in types]
        answers = await asyncio.gather(*sent)
        assert [answer["type"] for answer in answers] == types
        assert len({answer["id"] for answer in answers}) == 3
        assert sorted(await stored(shop)) == types[:3]


@both_kinds
@pytest.mark.parametrize(
    "other", [{"data": {"litres": 5}}, {"data": {"litres": True}}, {"data": {}}, {"data": {"litres": 1}, "tags": ["b"]}]
)
async def test_a_key_with_other_data_is_refused_with_the_stored_event(kind, other):
    async with api() as shop:
        await append(shop, "Placed", kind=kind)
        read = await append(shop, "Read", data={"litres": 1}, tags=["a"])
        refused = await append(shop, "Read", status=422, **other)
        assert (refused["stored"]["id"], refused["stored"]["data"]) == (read["id"], {"litres": 1})
        assert await stored(shop) == ["Placed", "Read"]


@both_kinds
async def test_of_concurrent_requests_with_one_key_only_the_stored_one_is_acknowledged(tmp_path, kind):
    async with Node.open(tmp_path / "shop.db", replica_id="shop") as node, api_of(node) as shop:

        async def status_of(litres):
            body, headers = {"type": "Read", "data": litres, "kind": kind}, {"Idempotency-Key": "night"}
            async with shop.client.post("/streams/order/events", json=body, headers=headers) as answer:
                return answer.status

        statuses = await asyncio.gather(*map(status_of, range(4)))
        [event] = (await shop.get("/events"))["events"]
        assert statuses == [200 if litres == event["data"] else 422 for litres in range(4)]


@pytest.mark.parametrize(
    "value", [{"float": "nan"}, {"time": "2026-05-01T12:00:00+02:00"}, {"base64": "AAEC"}, {"entries": [[1, [2.0]]]}]
)
async def test_a_retry_is_recognised_whatever_its_values_and_the_order_of_its_fields(value):
    async with api() as shop:
        first = await append(shop, "Read", data={"a": value, "b": 1})
        assert await append(shop, "Read", data={"b": 1, "a": value}) == first


async def test_a_retry_is_compared_with_the_decrypted_fields_of_the_stored_event():
    async with Node.open("memory://", replica_id="shop", keys="memory://") as node, api_of(node) as shop:
        reply = await node.journal.event_stream("order", Registered).persist(
            Registered("ada", ADA), event_id="checkout"
        )
        sent = msgspec.to_builtins(Registered("ada", ADA))
        answer = await append(shop, reply.records[0].type, data=sent)
        refused = await append(shop, reply.records[0].type, data=sent | {"email": "eve@example.org"}, status=422)
        assert ADA not in f"{answer} {refused}"


@both_kinds
async def test_the_expected_version_holds_for_a_new_type_but_not_for_a_retry(kind):
    async with api() as shop:
        placed = await append(shop, "Placed", kind=kind, expected_version=0)
        await append(shop, "Paid", expected_version=0, status=409)
        paid = await append(shop, "Paid", expected_version=1)
        assert await append(shop, "Placed", expected_version=0) == placed
        assert await append(shop, "Paid", expected_version=1) == paid
        assert await stored(shop) == ["Placed", "Paid"]


async def test_the_ids_never_change_so_that_a_retry_finds_its_event_after_an_upgrade():
    async with api() as shop:
        for key, event_id in (("k" * 128, "k" * 128), ("k" * 129, sha256(b"k" * 129).hexdigest())):
            assert (await append(shop, "Placed", key))["id"] == event_id
            assert (await append(shop, "Paid", key))["id"] == sha256(f"{event_id}\0Paid".encode()).hexdigest()


@both_kinds
async def test_an_explicit_id_of_another_type_is_a_conflict(kind):
    async with api() as shop:
        await append(shop, "Placed", event_id="a", kind=kind)
        assert "'a' was used for Placed" in (await append(shop, "Paid", status=409, event_id="a", kind=kind))["error"]


async def test_an_empty_key_is_no_key():
    async with api() as shop:
        for key in ("", "", '""'):
            await append(shop, "Paid", key)
        assert await stored(shop) == ["Paid"] * 3


async def test_each_event_of_a_list_that_was_persisted_under_the_key_is_recognised():
    async with api() as shop:
        events = [UntypedEvent("Placed", {}), UntypedEvent("Paid", {})]
        await shop.node.journal.event_stream("order", UntypedEvent).persist(events, event_id="checkout")
        assert [(await append(shop, each))["sequence_number"] for each in ("Placed", "Paid", "Sent")] == [1, 2, 3]


@pytest.mark.slow
async def test_two_replicas_that_gave_the_key_to_different_types_recognise_both_and_stay_concurrent(tmp_path):
    async with (
        MemoryNetwork() as network,
        node_of(network, "berlin") as node,
        api_of(node) as berlin,
    ):

        def lisbon_with(*peers):
            transport = network.transport("lisbon", address="lisbon")
            return Node.open(tmp_path / "lisbon.db", replica_id="lisbon", transport=transport, peers=peers)

        await append(berlin, "Placed")
        await append(berlin, "Noted", "note")
        async with lisbon_with() as other, api_of(other) as lisbon:
            await append(lisbon, "Paid")
        async with lisbon_with("berlin") as other, api_of(other) as lisbon:

            async def have_all():
                return len(await stored(berlin)) == len(await stored(lisbon)) == 3

            await until(have_all)
            for shop in (berlin, lisbon):
                assert [(await append(shop, each))["replica_id"] for each in ("Placed", "Paid")] == ["berlin", "lisbon"]
            assert await have_all()

            # The look at the key's first event, which is berlin's, does not count as observing it.
            answer = await append(lisbon, "Sent", "note", observed={})
            assert [each["type"] for each in answer["concurrent_updates"]][-2:] == ["Placed", "Noted"]
