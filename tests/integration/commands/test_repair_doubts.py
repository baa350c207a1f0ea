"""`calliope repair` writes only what is certain, and saves and reports the rest."""

from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from crdts import LWWMap, ORMap, ORSet, PNCounter, Text
from replication import Node
from replication.commands.repair import retries
from replication.keys.names import REQUESTS
from replication.keys.states import key_writers
from replication.keys.writes.newest_times import ROLL_CALLS
from tests.helpers.waiting import until
from tests.integration.commands.repairs import (
    PATIENCE_SECONDS,
    WRITE,
    calliope,
    compact,
    count,
    fork,
    kept_value,
    nothing,
    saved,
    sell,
    server,
    sold,
    till,
)

pytestmark = [pytest.mark.slow, pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture(autouse=True)
def _in_own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("till").mkdir()


async def test_with_a_compacted_kept_log_it_writes_only_what_is_certain():
    async def common(node: Node) -> None:
        await count(node, 100)
        await node.replicator.update("stock", ORSet, lambda stock: stock.add("milk"))

    async def kept(node: Node) -> None:
        await count(node, 20)
        await node.replicator.update("stock", ORSet, lambda stock: stock.add("milk"))

    async def lost(node: Node) -> None:
        await count(node, 3)
        await node.replicator.update("stock", ORSet, lambda stock: (stock.remove("milk"), stock.add("salt")))

    await fork(common, kept, lost)
    await compact("server.db")

    for _ in range(2):
        assert (await calliope(f"repair {WRITE}")).exit_code == 1
        assert (await kept_value("cash"), await kept_value("stock")) == (123, {"milk", "salt"})
        assert saved("key")["stock"]["outcome"] == "partly written"
        assert '["milk"]: not removed' in saved("key")["stock"]["reasons"][0]


@pytest.mark.parametrize("compacted", ["the deletion", "the forgetting too"])
@pytest.mark.parametrize("is_losing_log_compacted", [False, True])
async def test_the_text_of_a_purged_record_does_not_reach_a_new_record_with_its_id(compacted, is_losing_log_compacted):
    key = "calliope:record:products/1"

    async def write(node: Node, **texts: str) -> None:
        def insert(record: ORMap) -> None:
            for name, words in texts.items():
                record.update(name, Text, lambda text, words=words: text.insert(0, words))

        await node.replicator.update(key, ORMap, insert)

    async def is_purged() -> bool:
        await shop.replicator.checkpoint()
        return not await store.states(prefix=key, limit=1)

    def laptop(shop: Node) -> Node:
        return Node.open("laptop.db", replica_id="laptop", mark_file="laptop.mark", peers=[shop.address])

    async with server(mark_file="server.mark") as shop:
        async with laptop(shop) as node:
            await write(node, notes="Recalled.")
            await node.sync(timeout=PATIENCE_SECONDS)
        async with till(peers=[shop.address]) as node:
            await node.sync(timeout=PATIENCE_SECONDS)
        async with till(offline=True) as node:
            await write(node, notes="Two are left. ")
        await shop.remove("till")
    async with server(mark_file="server.mark") as shop:
        store: Any = shop.journal.store
        await shop.replicator.delete(key)
        deletion = store.log_tail.position
        async with laptop(shop) as node:
            await until(is_purged)
            await node.sync(timeout=PATIENCE_SECONDS)
            await store.forget_operations(through=deletion if compacted == "the deletion" else store.checkpoint)
            await write(node, name="Juice")
            await node.sync(timeout=PATIENCE_SECONDS)
    if is_losing_log_compacted:
        await compact("till/journal.db")

    await calliope(f"repair {WRITE}")

    assert "Recalled" not in str(await kept_value(key))
    assert saved("key")[key]["value"] == {"notes": "Two are left. Recalled."}


async def test_a_new_replica_that_got_a_snapshot_can_be_the_kept_journal():
    async def lost(node: Node) -> None:
        await count(node, 3)
        await node.replicator.update(ROLL_CALLS, LWWMap, lambda calls: calls.assign("till", 1))

    await fork(partial(count, amount=100), partial(count, amount=20), lost)
    await compact("server.db")
    async with server() as hub, Node.open("new.db", replica_id="new", peers=[hub.address]) as node:
        await node.replicator.get("cash", PNCounter, replicas=2, timeout=PATIENCE_SECONDS)

    assert (await calliope("repair till/journal.db new.db --save lost.jsonl --write")).exit_code == 0

    assert (list(saved("key")), saved("expiry")) == (["cash"], {})
    async with Node.open("new.db", replica_id="new", offline=True) as node:
        assert (await node.replicator.get("cash", PNCounter)).value == 123


async def test_with_a_compacted_losing_log_it_writes_the_keys_that_the_kept_side_left_alone():
    async def both(node: Node) -> None:
        await count(node, 3)
        await count(node, 5, "tips")

    await fork(both, partial(count, amount=20), nothing)
    async with till(offline=True) as node:
        await both(node)
        await node.replicator.expire("tips", timedelta(days=1))
    await compact("till/journal.db")

    assert (await calliope(f"repair {WRITE}")).exit_code == 1

    assert (await kept_value("cash"), await kept_value("tips")) == (23, 10)
    assert (saved("key")["cash"]["outcome"], saved("key")["cash"]["value"]) == ("left out", 6)
    assert saved("expiry")["tips"]["outcome"] == "written"


async def test_without_checksums_it_says_what_it_cannot_know_and_still_finds_the_events():
    async def lost(node: Node) -> None:
        await count(node, 3)
        await sell(node, "milk")
        await count(node, 5, "tips")

    async def kept(node: Node) -> None:
        for _ in range(4):
            await count(node, 5)

    await fork(partial(count, amount=100), kept, lost)
    await compact("server.db", keeps_checksums=False)

    assert (await calliope(f"repair {WRITE}")).exit_code == 1

    assert (saved("key")["cash"]["outcome"], saved("key")["cash"]["value"]) == ("unknown", 103)
    assert (await kept_value("cash"), await kept_value("tips")) == (120, 5)
    assert saved("events")["sales"]["outcome"] == "written"


async def test_it_deletes_no_key_that_the_kept_side_has_changed_or_renewed():
    async def common(node: Node) -> None:
        for key in ("changed", "renewed", "timed"):
            await count(node, 1, key)

    async def kept(node: Node) -> None:
        await count(node, 1, "changed")
        await count(node, 1, "timed")
        await node.replicator.expire("renewed", timedelta(days=9))

    async def lost(node: Node) -> None:
        await node.replicator.delete("changed")
        await node.replicator.delete("renewed")
        await node.replicator.expire("timed", timedelta(days=1))

    await fork(common, kept, lost)

    assert (await calliope(f"repair {WRITE}")).exit_code == 1

    outcomes = {name: line["outcome"] for name, line in (saved("key") | saved("expiry")).items()}
    assert outcomes == dict.fromkeys(("changed", "renewed", "timed"), "left out")
    assert (await kept_value("changed"), await kept_value("renewed")) == (2, 1)


async def test_an_event_id_that_both_sides_used_is_written_once_or_reported():
    async def side(node: Node, item: str) -> None:
        await sell(node, "bread", event_id="same")
        await sell(node, item, event_id="other")

    await fork(nothing, partial(side, item="tea"), partial(side, item="milk"))

    result = await calliope(f"repair {WRITE}")

    assert result.exit_code == 1
    assert "other events with the id 'other'" in result.stdout
    async with server() as node:
        assert await sold(node) == ["bread", "tea"]


async def test_a_key_of_an_unknown_type_is_saved_and_left_out(monkeypatch: pytest.MonkeyPatch):
    async def lost(node: Node) -> None:
        await node.replicator.update("note", Text, lambda note: note.set("secret"))
        await count(node, 3)

    await fork(nothing, nothing, lost)
    find = key_writers.crdt_type
    monkeypatch.setattr(key_writers, "crdt_type", lambda name: find("Gone" if name == "Text" else name))

    assert (await calliope(f"repair {WRITE}")).exit_code == 1

    note = saved("key")["note"]
    assert (note["outcome"], note["reasons"]) == ("left out", ["this command cannot read the type Text"])
    assert note["state"]["base64"]
    assert await kept_value("cash") == 3


async def retry(node: Node) -> None:
    await node.replicator.update("cash", PNCounter, lambda cash: cash.increment(5), request_id="sale-1")
    await node.replicator.update("note", Text, lambda note: note.insert(0, "paid"), request_id="sale-1")
    await node.replicator.update("stock", ORSet, lambda stock: stock.add("tea"), request_id="sale-1")


@pytest.mark.parametrize("is_compacted", [False, True])
async def test_a_request_that_both_sides_carried_out_counts_once(is_compacted):
    async def lost(node: Node) -> None:
        await retry(node)
        await node.replicator.update("cash", PNCounter, lambda cash: cash.increment(300), request_id="sale-2")
        await count(node, 20)

    await fork(nothing, retry, lost)
    if is_compacted:
        await compact("server.db")

    for _ in range(2):
        assert (await calliope(f"repair {WRITE}")).exit_code == 1
        assert (await kept_value("cash"), await kept_value("note")) == (325, "paid")
        outcomes = {name: line["outcome"] for name, line in saved("key").items()}
        assert outcomes == {"cash": "partly written", "note": "left out", "stock": "written"}
        assert '[["increment",5]] is not written' in saved("key")["cash"]["reasons"][0]

    async with server() as node:
        await node.replicator.update("cash", PNCounter, lambda cash: cash.increment(300), request_id="sale-2")
    assert await kept_value("cash") == 325, "the id of the written part has arrived with it"


async def test_a_request_whose_receipt_the_kept_side_may_have_removed_is_left_out(monkeypatch: pytest.MonkeyPatch):
    async def kept(node: Node) -> None:
        await node.replicator.update("cash", PNCounter, lambda cash: cash.increment(5), request_id="sale-1")
        [register] = [key async for key in node.replicator.keys(REQUESTS)]
        await node.replicator._machinery.updating.with_function(register, "LWWMap", replace_receipt)

    def replace_receipt(receipts: LWWMap[bytes, Any]) -> None:
        [(digest, receipt)] = receipts.value.items()
        receipts.remove(digest)
        receipts.assign(b"a later request", receipt)

    monkeypatch.setattr(retries, "KEPT_MIN", 1)
    await fork(nothing, kept, retry)

    assert (await calliope(f"repair {WRITE}")).exit_code == 1

    assert (await kept_value("cash"), saved("key")["cash"]["outcome"], await kept_value("note")) == (
        5,
        "left out",
        "paid",
    )


async def test_a_request_that_is_repeated_after_the_repair_counts_once():
    await fork(nothing, nothing, retry)
    for _ in range(2):
        assert (await calliope(f"repair {WRITE}")).exit_code == 0

    async with server() as node:
        await retry(node)

    assert (await kept_value("cash"), await kept_value("note")) == (5, "paid")
