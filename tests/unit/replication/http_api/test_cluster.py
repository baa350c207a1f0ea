"""`/`, `/health`, `/metrics` and `/members` of a node's HTTP API."""

import json
import re

import pytest

from calliope import CorruptJournalError
from tests.unit.replication.http_api.http_nodes import MemoryNetwork, api, api_of, node_of, two_apis
from tests.unit.replication.http_api.responses import samples

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def test_the_members_are_listed_with_their_lag():
    async with two_apis() as (berlin, lisbon):
        await lisbon.do("visits", "GCounter", "increment", replicas="all")
        [first, second] = (await berlin.get("/members"))["members"]
        [(log_id, number)] = first.pop("version").items()
        assert (log_id.startswith("lisbon~"), number) == (True, 1)
        expected = {"replica_id": "berlin", "state": "alive", "address": "berlin", "connected": False, "lag": 0}
        expected |= {"clock_ahead_seconds": None, "clock_differs": False}
        assert first == {**expected, "age_seconds": 0.0, "protocol_version": 3}
        assert (second["replica_id"], second["connected"]) == ("lisbon", True)


async def test_a_member_that_is_away_lags_behind():
    async with MemoryNetwork() as network, node_of(network, "berlin") as node, api_of(node) as berlin:
        async with node_of(network, "lisbon", ("berlin",)) as lisbon, api_of(lisbon) as other:
            await other.do("visits", "GCounter", "increment", replicas="all")
            await other.get("/keys/visits", replicas="all")
        await berlin.do("visits", "GCounter", "increment")
        await berlin.do("visits", "GCounter", "increment")
        [_, away] = (await berlin.get("/members"))["members"]
        assert (away["replica_id"], away["connected"], away["lag"] >= 2) == ("lisbon", False, True)
        assert (await samples(berlin))['calliope_member_lag{replica_id="lisbon"}'] == away["lag"]
        await berlin.delete("/members/lisbon")
        [_, removed] = (await berlin.get("/members"))["members"]
        assert (removed["state"], removed["lag"]) == ("removed", 0)


async def test_only_another_member_is_removed():
    async with api() as berlin:
        await berlin.delete("/members/berlin", 409)
        assert "'paris'" in (await berlin.delete("/members/paris", 404))["error"]


async def test_a_node_is_healthy_while_its_journal_can_be_read():
    async with api() as berlin:
        assert await berlin.get("/health") == {"status": "ok", "replica_id": "berlin", "address": "berlin"}
        berlin.fail(CorruptJournalError("page 7 is not what was written"))
        assert "page 7" in (await berlin.get("/health", 503))["error"]


async def test_metrics_tell_what_a_node_does():
    async with two_apis() as (berlin, _):
        await berlin.do('a"b', "GCounter", "increment", replicas="all")
        await berlin.post("/streams/room/events", type="Said")
        await berlin.do("x", "GCounter", "decrement", status=400)
        found = await samples(berlin)
        assert found['calliope_members{state="alive"}'] == 2
        assert found["calliope_peers"] == 1
        assert found["calliope_position"] == 1
        assert found["calliope_log_entries"] == 2
        assert found["calliope_cached_keys"] == 1
        assert found["calliope_refusals_total"] == found["calliope_http_feeds"] == found["calliope_duplicate_ids"] == 0
        assert found["calliope_sent_bytes_total"] > 0
        assert found["calliope_received_bytes_total"] > 0
        assert found['calliope_http_requests_total{method="POST",status="200"}'] == 2
        assert found['calliope_http_requests_total{method="POST",status="400"}'] == 1
        later = await samples(berlin)
        assert all(later[name] >= found[name] for name in found if "_total" in name), "counters only grow"


async def test_labels_hold_any_replica_id_and_methods_are_bounded():
    name = 'a"\\b\nc'
    async with MemoryNetwork() as network, node_of(network, "berlin") as node, api_of(node) as berlin:
        async with node_of(network, name, ("berlin",)) as other, api_of(other) as asked:
            await asked.do("visits", "GCounter", "increment", replicas="all")
        async with berlin.client.request("PROPFIND", "/") as response:
            assert response.status == 405
        found = await samples(berlin)
        assert r'calliope_member_lag{replica_id="a\"\\b\nc"}' in found
        assert found['calliope_http_requests_total{method="other",status="405"}'] == 1


async def test_peers_that_are_refused_are_counted():
    async with MemoryNetwork() as network, node_of(network, "berlin") as node:
        assert node.refusals == 0
        stranger = network.transport("lisbon", address="lisbon", cluster="other")
        await stranger.start(lambda connection: connection.aclose())
        node._links.add("lisbon")
        async with api_of(node) as berlin:
            while not node.refusals:
                await berlin.get("/health")
            assert (await samples(berlin))["calliope_refusals_total"] == 1


async def test_the_front_page_lists_the_routes():
    async with api() as berlin:
        front = await berlin.get("/")
        assert front["node"]["replica_id"] == "berlin"
        assert {"GET /keys/{key}", "POST /streams/{stream}/events", "GET /feed", "GET /metrics"} <= {
            f"{route['method']} {route['path']}" for route in front["routes"]
        }
        assert all(route["what"] for route in front["routes"])


async def test_peers_are_added_to_a_running_node_and_removed():
    async with api() as berlin:
        added = await berlin.post("/peers?address=rome:7401")
        assert added == {"peer_addresses": ["rome:7401"]}
        assert (await berlin.delete("/peers", address="rome:7401")) == {"peer_addresses": []}
        assert "needs the parameter address" in (await berlin.post("/peers", 400))["error"]
        assert "is not among the peers" in (await berlin.delete("/peers", 400, address="rome:7401"))["error"]


async def test_the_description_in_openapi_lists_every_route_and_what_it_takes():
    async with api() as berlin:
        described = await berlin.get("/openapi.json")
        listed = {(route["method"].lower(), route["path"]) for route in (await berlin.get("/"))["routes"]}
        assert {(method, path) for path, methods in described["paths"].items() for method in methods} == listed
        text = json.dumps(described)
        for reference in re.findall(r'"\$ref": "#/components/schemas/(\w+)"', text):
            assert reference in described["components"]["schemas"]
        operations = [operation for methods in described["paths"].values() for operation in methods.values()]
        names = [operation["operationId"] for operation in operations]
        assert len(set(names)) == len(names)
        assert all(operation["summary"] for operation in operations)
        assert not [operation["summary"] for operation in operations if "\n" in operation["summary"].strip(".")]
        shown, updated = described["paths"]["/keys/{key}"]["get"], described["paths"]["/keys/{key}"]["post"]
        assert "ETag" in shown["responses"]["200"]["headers"]
        assert updated["parameters"][-1]["name"] == "If-Match"
        parameters = described["paths"]["/events"]["get"]["parameters"]
        assert [parameter["name"] for parameter in parameters] == [
            "after",
            "limit",
            "prefix",
            "type",
            "tag",
            "skip_removed",
            "checked_ids",
        ]
