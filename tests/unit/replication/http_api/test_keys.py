"""`/keys` of a node's HTTP API: values, operations by name, quorums, pages."""

from io import BytesIO
from urllib.parse import quote

import pytest
from yarl import URL

from crdts import ORSet
from tests.unit.replication.http_api.http_nodes import api, two_apis

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


DAY, PRICE = {"typed_value": ["date", "2026-03-02"]}, {"typed_value": ["decimal", "1.50"]}
UNKNOWN = {"typed_value": ["ClassOfAnotherProgram", {"due": DAY, "size": 2}]}
CHANGES = [
    ("GCounter", [("increment", [5]), ("increment", [])], 6),
    ("GCounter", [("increment", [2**63 - 1])] * 3, 3 * (2**63 - 1)),
    ("PNCounter", [("increment", [5]), ("decrement", [7])], -2),
    ("BoundedCounter", [("increment", [5]), ("decrement", [2])], 3),
    ("GSet", [("add", ["b"]), ("add", ["a"])], ["a", "b"]),
    ("TwoPhaseSet", [("add", ["a"]), ("add", ["b"]), ("remove", ["a"])], ["b"]),
    ("ORSet", [("add", [["sku", 1]]), ("add", [{"base64": "AAEC"}]), ("remove", [["sku", 1]])], [{"base64": "AAEC"}]),
    ("RWSet", [("add", [None]), ("add", [2]), ("remove", [2])], [None]),
    ("EWFlag", [("enable", [])], True),
    ("DWFlag", [("enable", []), ("disable", [])], False),
    ("LWWRegister", [("assign", [{"a": [1, {"float": "inf"}]}])], {"a": [1, {"float": "inf"}]}),
    ("MVRegister", [("assign", ["a"]), ("assign", ["b"])], ["b"]),
    ("LWWMap", [("assign", ["a", 1]), ("assign", ["b", 2]), ("remove", ["a"])], {"b": 2}),
    ("LWWMap", [("assign", [7, "seven"])], {"entries": [[7, "seven"]]}),
    ("LWWMap", [("assign", [DAY, [PRICE, UNKNOWN]])], {"entries": [[DAY, [PRICE, UNKNOWN]]]}),
    ("ORSet", [("add", [UNKNOWN]), ("add", [DAY]), ("remove", [DAY])], [UNKNOWN]),
    ("RGA", [("append", ["b"]), ("insert", [0, "a"]), ("append", ["c"]), ("delete", [1])], ["a", "c"]),
    ("Text", [("insert", [0, "hullo"]), ("delete", [1, 1]), ("insert", [1, "e"])], "hello"),
    ("Text", [("insert", [0, "gone"]), ("clear", []), ("insert", [0, "new"])], "new"),
]


@pytest.mark.parametrize(("crdt_type", "changes", "value"), CHANGES, ids=lambda part: part if type(part) is str else "")
async def test_every_type_is_changed_by_the_names_of_its_methods(crdt_type, changes, value):
    async with api() as berlin:
        for method, arguments in changes:
            await berlin.do("key", crdt_type, method, *arguments)
        assert await berlin.get("/keys/key") == {"key": "key", "type": crdt_type, "value": value}


async def test_a_map_is_changed_by_an_operation_on_what_it_holds():
    async with api() as berlin:
        added = {"type": "ORSet", "method": "add", "arguments": ["milk"]}
        nested = {"type": "ORMap", "method": "update", "arguments": ["inner", added]}
        await berlin.do("cart", "ORMap", "update", "anna", added)
        await berlin.do("cart", "ORMap", "update", "ben", nested)
        assert await berlin.value("cart") == {"anna": ["milk"], "ben": {"inner": ["milk"]}}
        await berlin.do("cart", "ORMap", "remove", "anna")
        assert await berlin.value("cart") == {"ben": {"inner": ["milk"]}}


async def test_a_list_is_changed_by_operations_on_its_items():
    def text(method, *arguments):
        return {"type": "Text", "method": method, "arguments": arguments}

    async with api() as berlin:
        await berlin.do("list", "ORList", "append", text("set", "milk"))
        await berlin.do("list", "ORList", "insert", 0, text("set", "bread"))
        await berlin.do("list", "ORList", "update", 1, text("insert", 0, "oat "))
        await berlin.do("list", "ORList", "move", 1, 0)
        assert await berlin.value("list") == ["oat milk", "bread"]
        await berlin.do("list", "ORList", "delete", 0)
        assert await berlin.value("list") == ["bread"]
        assert (
            "takes an index and an operation" in (await berlin.do("list", "ORList", "update", 1, status=400))["error"]
        )


REFUSED = [
    ({"type": "Counter", "method": "increment"}, "there is no type 'Counter'; the types are GCounter"),
    ({"type": "GCounter", "method": "decrement"}, "no method 'decrement'; its methods are increment, clear"),
    ({"type": "GCounter", "method": "__init__"}, "no method '__init__'"),
    ({"type": "GCounter", "method": "increment", "arguments": [-1]}, "-1"),
    ({"type": "GCounter", "method": "increment", "arguments": ["1"]}, "an amount must be an int, not '1'"),
    ({"type": "GCounter", "method": "increment", "arguments": [1, 2]}, "cannot take these 2 arguments"),
    ({"type": "GCounter", "method": "increment", "arguments": 1}, "arguments"),
    ({"type": "GCounter", "method": "increment", "replicas": 0}, "replicas"),
    ({"type": "GCounter", "method": "increment", "replicas": "most"}, "replicas"),
    ({"type": "GCounter", "method": "increment", "timeout": 61}, "timeout"),
    ({"type": "GCounter", "method": "increment", "quorum": 2}, "quorum"),
    ({"type": "GCounter"}, "method"),
    ({"type": "ORSet", "method": "add", "arguments": [{"a": 1}]}, "ORSet.add"),
    ({"type": "ORSet", "method": "add", "arguments": [{"base64": "?"}]}, "base64"),
    ({"type": "ORSet", "method": "add", "arguments": [{"float": "nan"}]}, "ORSet.add"),
    ({"type": "RGA", "method": "delete", "arguments": [3]}, "RGA.delete"),
    ({"type": "BoundedCounter", "method": "transfer", "arguments": [1, "nobody"]}, "members: berlin"),
    ({"type": "ORMap", "method": "update", "arguments": ["a"]}, "takes a key and an operation"),
    (
        {"type": "ORMap", "method": "update", "arguments": ["a", {"type": "GCounter", "method": "add"}]},
        "no method 'add'",
    ),
    ({"type": "ORMap", "method": "update", "arguments": ["a", {"type": "Flag"}]}, "no type 'Flag'"),
]


@pytest.mark.parametrize(("body", "reason"), REFUSED, ids=lambda part: part if type(part) is str else "")
async def test_an_invalid_operation_gets_an_error_and_changes_nothing(body, reason):
    async with api() as berlin:
        refused = await berlin.post("/keys/key", 400, **body)
        assert reason in refused["error"]
        assert await berlin.get("/keys") == {"keys": [], "next": None}


async def test_a_counter_that_may_not_fall_below_zero_conflicts():
    async with api() as berlin:
        await berlin.do("stock", "BoundedCounter", "increment", 3)
        refused = await berlin.do("stock", "BoundedCounter", "decrement", 4, status=409)
        assert (refused["required"], refused["available"]) == (4, 3)
        assert await berlin.value("stock") == 3


@pytest.mark.slow
async def test_rights_are_transferred_to_a_log_or_a_member_of_the_cluster():
    async with two_apis() as (berlin, lisbon):
        await lisbon.do("visits", "GCounter", "increment", replicas="all")
        [lisbons_log] = (await berlin.get("/members"))["members"][0]["version"]
        await berlin.do("stock", "BoundedCounter", "increment", 3)
        done = await berlin.do("stock", "BoundedCounter", "transfer", 2, lisbons_log)
        await lisbon.get("/keys/stock", version=done["version"])
        await lisbon.do("stock", "BoundedCounter", "decrement", 2)
        await lisbon.do("stock", "BoundedCounter", "decrement", 1, status=409)
        await berlin.do("stock", "BoundedCounter", "transfer", 1, "lisbon", replicas="all")
        await lisbon.do("stock", "BoundedCounter", "decrement", 1)


async def test_a_key_holds_one_type():
    async with api() as berlin:
        await berlin.do("visits", "GCounter", "increment")
        refused = await berlin.do("visits", "ORSet", "add", 1, status=409)
        assert (refused["expected"], refused["actual"]) == ("ORSet", "GCounter")
        await berlin.get("/keys/visits", 409, type="ORSet")


async def test_a_parameter_that_is_given_twice_is_refused():
    async with api() as berlin:
        await berlin.do("visits", "GCounter", "increment")
        assert (
            "'type' must be given only once"
            in (await berlin.get("/keys/visits?type=GCounter&type=ORSet", 400))["error"]
        )


async def test_an_unknown_key_is_not_found_or_is_the_empty_value_of_a_type():
    async with api() as berlin:
        assert "'nothing'" in (await berlin.get("/keys/nothing", 404))["error"]
        assert (await berlin.get("/keys/nothing", type="ORSet"))["value"] == []
        assert "no type 'Set'" in (await berlin.get("/keys/nothing", 400, type="Set"))["error"]


async def test_a_deleted_key_is_not_found_until_it_is_written_again():
    async with api() as berlin:
        await berlin.do("cart", "ORSet", "add", "milk")
        await berlin.delete("/keys/cart")
        await berlin.get("/keys/cart", 404)
        await berlin.do("cart", "ORSet", "add", "bread")
        assert await berlin.value("cart") == ["bread"]


async def test_a_key_may_hold_any_character():
    async with api() as berlin:
        await berlin.do("caf%C3%A9%2F%3F%25 1", "GCounter", "increment")
        assert await berlin.get("/keys") == {"keys": ["café/?% 1"], "next": None}
        assert await berlin.value("caf%C3%A9%2F%3F%25%201") == 1
        for segment in ("%FF", "%C3", "%zz", "100%", "%f"):
            for path in (f"/keys/{segment}", f"/keys?prefix={segment}"):
                refused = await berlin.get(URL(path, encoded=True), 400)
                assert "percent-encoded UTF-8" in refused["error"]
        assert "NUL" in (await berlin.do("a%00b", "GCounter", "increment", status=400))["error"]
        assert "512" in (await berlin.do("a" * 513, "GCounter", "increment", status=400))["error"]


async def test_a_key_that_no_path_can_name_is_named_by_a_parameter():
    async with api() as berlin:
        for name in (".", "..", "a/b"):
            body = {"type": "GCounter", "method": "increment", "arguments": []}
            async with berlin.client.post("/key", params={"name": name}, json=body) as response:
                assert response.status == 200
            assert (await berlin.get("/key", name=name))["value"] == 1
            await berlin.delete("/key", name=name)
            await berlin.get("/key", 404, name=name)
        assert "needs the parameter name" in (await berlin.get("/key", 400))["error"]


async def test_keys_are_listed_in_pages_that_name_the_start_of_the_next_one():
    async with api() as berlin:
        for key in ["a-1", "b-1", "b-2", "b-3"]:
            await berlin.node.replicator.update(key, ORSet, lambda value: value.add(1))
        assert await berlin.get("/keys", prefix="b", limit="2") == {"keys": ["b-1", "b-2"], "next": "b-2"}
        assert await berlin.get("/keys", prefix="b", limit="2", after="b-2") == {"keys": ["b-3"], "next": None}


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("limit", "0"),
        ("limit", "1001"),
        ("limit", "x"),
        ("limit", "٣"),
        ("after", "\0"),
        ("limit", "9" * 5000),
        ("a", "1"),
    ],
)
async def test_invalid_parameters_are_rejected(name, value):
    async with api() as berlin:
        assert name in (await berlin.get("/keys", 400, **{name: value}))["error"]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("replicas", "0"),
        ("replicas", "half"),
        ("timeout", "0"),
        ("timeout", "nan"),
        ("timeout", "1e9"),
        ("version", "3"),
    ],
)
async def test_invalid_read_parameters_are_rejected(name, value):
    async with api() as berlin:
        assert value in (await berlin.get("/keys/a", 400, **{name: value}))["error"]


async def test_a_missed_quorum_names_the_replicas_that_answered_and_keeps_the_write():
    async with api(peers=("lisbon",)) as berlin:
        late = await berlin.do("visits", "GCounter", "increment", 5, replicas="all", timeout=0.01, status=504)
        assert (late["required"], late["acknowledged"]) == (2, ["berlin"])
        late = await berlin.get("/keys/visits", 504, replicas="majority", timeout="0.01")
        assert (late["required"], late["acknowledged"]) == (2, ["berlin"])
        await berlin.delete("/keys/visits", 504, replicas="2", timeout="0.01")
        await berlin.get("/keys/visits", 404)


async def test_a_value_written_on_one_node_is_read_on_another():
    async with two_apis() as (berlin, lisbon):
        await berlin.do("visits", "GCounter", "increment", 5, replicas="all")
        assert await lisbon.value("visits") == 5
        done = await lisbon.do("visits", "GCounter", "increment", 2)
        assert (await berlin.get("/keys/visits", version=done["version"]))["value"] == 7, "one's own write, elsewhere"
        assert (await berlin.get("/keys/visits", replicas="all"))["value"] == 7
        unknown = await berlin.get("/keys/visits", 504, version="9@nobody~1", timeout="0.01")
        assert "9@nobody~1" in unknown["error"]


async def test_a_body_that_is_not_json_or_too_large_is_rejected():
    async with api() as berlin:
        for body in (b"", b"{", b"\xff", b"[]", b"[" * 100_000):
            response = await berlin.client.post("/keys/key", data=body)
            assert response.status == 400, await response.text()
            assert "the body" in (await response.json())["error"]
        response = await berlin.client.post("/keys/key", data=BytesIO(b"[" + b" " * 3_000_000))
        assert (response.status, (await response.json())["error"]) == (413, "a body must have at most 2097152 bytes")


@pytest.mark.parametrize("name", ["{6F9619FF}", "}", "a/{b}/feed", "%2F%7B", "a\nb", "".join(map(chr, range(32, 127)))])
async def test_every_percent_encoded_name_works_in_a_path(name):
    def url(path):
        return URL(path.format(quote(name, safe="")), encoded=True)

    async with api() as berlin:
        assert (await berlin.post(url("/keys/{}"), type="GCounter", method="increment"))["key"] == name
        assert (await berlin.post(url("/streams/{}/events"), type="Placed"))["stream_id"] == name
        for path in ("/keys/{}", "/keys/{}/feed", "/streams/{}/events", "/streams/{}/feed"):
            assert (await berlin.client.head(url(path), headers={"Connection": "close"})).status == 200
        assert (await berlin.delete(url("/keys/{}")))["key"] == name
        assert "there is no member" in (await berlin.delete(url("/members/{}"), 404))["error"]
