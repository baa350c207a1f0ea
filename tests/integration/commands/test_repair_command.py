"""`calliope repair` with real forks: the steps of the manual, repetitions and refusals."""
# ruff: noqa: ASYNC110, ASYNC240 - the files are small, and nothing announces these states

import tarfile
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import pytest

from calliope import UntypedEvent
from calliope.domain import Every, Scheduler, Timers
from calliope.domain.reacting.moves.claims import Claims
from calliope.domain.reacting.moves.marks import marks_of
from calliope.limits import HOME_CLAIM
from crdts import LWWMap, ORSet, PNCounter, Text
from replication import Node
from replication.commands.repair.lost_keys import LostKeys
from replication.keys.expiry_times import expiry_in, register_of
from replication.spaces import Hub
from tests.helpers import nats
from tests.helpers.postgres import new_schema, url_of_schema
from tests.integration.commands.repairs import (
    PATIENCE_SECONDS,
    WRITE,
    Joined,
    Sold,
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


async def test_the_progress_marks_of_the_losing_side_are_not_written_again():
    async def lost(node: Node) -> None:
        await sell(node, "milk")
        mark = {"series": "a", "claim": "b", "positions": [9]}
        await marks_of(Claims(node.journal, "projection", "mails")).persist(UntypedEvent(HOME_CLAIM, mark))

    await fork(partial(sell, item="bread"), partial(sell, item="tea"), lost)
    await calliope("repair till/journal.db server.db --save lost.jsonl")
    assert saved("events")["calliope:home:marks:projection:mails"]["outcome"] == "needless"


async def test_the_steps_of_the_manual_lose_nothing():
    async def common(node: Node) -> None:
        await count(node, 100)
        await sell(node, "bread")
        await node.replicator.update("stock", ORSet, lambda stock: stock.update(["tea", "milk"]))
        await node.replicator.update("note", Text, lambda note: note.set("open at nine\nclose at six\n"))
        await count(node, 1, "old")

    async def kept(node: Node) -> None:
        await count(node, 20)
        await sell(node, "tea")
        await node.replicator.update("stock", ORSet, lambda stock: stock.add("rice"))
        await node.replicator.update("note", Text, lambda note: note.set("open at eight\nclose at six\n"))

    async def lost(node: Node) -> None:
        await count(node, 3)
        await sell(node, "milk", tags=["cold"], metadata={"clerk": "ada"})
        await node.replicator.update("stock", ORSet, lambda stock: (stock.remove("milk"), stock.add("salt")))
        await node.replicator.update("note", Text, lambda note: note.set("open at nine\nclose at ten\n"))
        await node.replicator.delete("old")
        await count(node, 1, "offer")
        await node.replicator.expire("offer", timedelta(days=1))
        members = node.journal.replicated_event_stream("members", Joined, replica_id="till", follows="observed")
        await members.persist(Joined("17", "ada@example.org"))
        await node.journal.event_stream("drawer", Joined).persist(Joined("18", "grace@example.org"))
        await Timers(node.journal, "reminders").set("tea", after=timedelta(days=1))
        await Scheduler(node.journal, "office", {"report": nothing}).schedule(
            "daily", "report", Every(timedelta(1)), home="till"
        )

    await fork(common, kept, lost, keys=True)
    before = Path("till/journal.db").read_bytes()

    shown = await calliope("repair till/journal.db server.db --save lost.jsonl")
    assert (shown.exit_code, await kept_value("cash")) == (0, 120)
    assert "forked" in shown.stdout
    for line in ("writable  events  sales  repair.sold", "local  plain stream  drawer", "local  timer", "local  job"):
        assert line in shown.stdout
    assert "store of keys" in shown.stdout
    assert saved("events")["sales"]["events"][0]["data"] == {"item": "milk"}
    assert "example.org" not in Path("lost.jsonl").read_text()
    assert Path("lost.jsonl").stat().st_mode & 0o077 == 0

    assert (await calliope("copy till/journal.db new.db --plain-only --renumber")).exit_code == 0
    async with server(keys="server-keys.db") as hub:
        new = partial(Node.open, "new.db", replica_id="till-2", keys="till/keys.db")
        async with new(peers=[hub.address]) as node:
            with anyio.fail_after(PATIENCE_SECONDS):
                while await node.why_not_ready():
                    await anyio.sleep(0.05)
        for _ in range(2):
            written = await calliope("repair till/journal.db new.db --save lost.jsonl --write")
            assert written.exit_code == 0, written.output
        async with new(peers=[hub.address]) as node:
            await node.wait_until_held(2, PATIENCE_SECONDS)
            drawer = await node.journal.event_stream("drawer", Joined).query().run_collect()
            assert drawer == [Joined("18", "grace@example.org")]
            members = hub.journal.replicated_event_stream("members", Joined, replica_id="server", follows="observed")
            assert await members.query().run_collect() == [Joined("17", "ada@example.org")]

        assert await sold(hub) == ["bread", "tea", "milk"]
        *_, milk = records = (
            await hub.journal.replicated_event_stream("sales", Sold, replica_id="r").records().run_collect()
        )
        assert (set(milk.tags), milk.metadata["clerk"]) == ({"cold"}, "ada")
        assert len({record.id for record in records}) == 3
        assert {key: (await hub.replicator.find(key)).value async for key in hub.replicator.keys("")} == {
            "cash": 123,
            "note": "open at eight\nclose at ten\n",
            "offer": 1,
            "starts": 2,
            "stock": {"tea", "rice", "salt"},
        }
        assert expiry_in(await hub.replicator.get(register_of("offer"), LWWMap), "offer")
    assert "daily" in (await calliope("jobs new.db")).stdout
    assert "tea" in (await calliope("jobs new.db --show timers")).stdout
    assert Path("till/journal.db").read_bytes() == before


async def test_a_repair_that_was_interrupted_doubles_nothing(monkeypatch: pytest.MonkeyPatch):
    async def lost(node: Node) -> None:
        await sell(node, "milk")
        await count(node, 3)
        await count(node, 5, "tips")

    async def write_one_key(self: LostKeys, updating: Any) -> None:
        del self._plans[1:]
        await write(self, updating)
        raise KeyboardInterrupt

    await fork(nothing, partial(count, amount=20), lost)
    write = LostKeys.write
    with monkeypatch.context() as patched:
        patched.setattr(LostKeys, "write", write_one_key)
        assert (await calliope(f"repair {WRITE}")).exit_code == 130
    assert (await kept_value("cash"), await kept_value("tips")) == (23, None)
    await compact("server.db")

    assert (await calliope(f"repair {WRITE}")).exit_code == 0

    assert (await kept_value("cash"), await kept_value("tips")) == (23, 5)
    async with server() as node:
        assert await sold(node) == ["milk"]


@pytest.mark.parametrize("order", [("laptop.db", "till/journal.db"), ("till/journal.db", "laptop.db")])
async def test_changes_that_several_losing_replicas_hold_count_once(order: tuple[str, str]):
    await fork(nothing, partial(count, amount=20), partial(count, amount=3))
    async with Node.open("laptop.db", replica_id="laptop", listen="127.0.0.1:0") as laptop:
        await count(laptop, 400)
        await sell(laptop, "pen")
        async with till(peers=[laptop.address]) as node:
            await node.replicator.get("cash", PNCounter, replicas=2, timeout=PATIENCE_SECONDS)
            await node.wait_until_held(2, PATIENCE_SECONDS)
    async with till(offline=True) as node:
        await count(node, 5_000)

    for number, losing in enumerate(order):
        assert (await calliope(f"repair {losing} server.db --save {number}.jsonl --write")).exit_code == 0

    assert await kept_value("cash") == 5_423
    async with server() as node:
        assert await sold(node) == ["pen"]


async def test_archived_events_are_compared_and_a_missing_archive_is_named():
    await fork(nothing, partial(sell, item="tea"), partial(sell, item="milk"))
    assert (await calliope(f"repair {WRITE}")).exit_code == 0
    async with server(archive="old.db") as node:
        await node.journal.archive(older_than=timedelta(0))

    refused, again = await calliope(f"repair {WRITE}"), await calliope(f"repair {WRITE} --kept-archive old.db")

    assert (refused.exit_code, again.exit_code) == (1, 0)
    assert "name it with --kept-archive" in refused.stderr
    async with server(archive="old.db") as node:
        assert await sold(node) == ["tea", "milk"]


async def test_a_second_kept_journal_is_refused_until_it_has_what_was_written_in_the_first():
    async def lost(node: Node) -> None:
        await count(node, 3)
        await sell(node, "milk")

    await fork(nothing, partial(count, amount=20), lost)
    async with server() as hub, Node.open("new.db", replica_id="new", peers=[hub.address]) as node:
        await node.replicator.get("cash", PNCounter, replicas=2, timeout=PATIENCE_SECONDS)
        await hub.wait_until_held(2, PATIENCE_SECONDS)
    assert (await calliope("repair till/journal.db new.db --save lost.jsonl --write")).exit_code == 0

    for line in (WRITE.removesuffix(" --write"), WRITE):
        refused = await calliope(f"repair {line}")
        assert (refused.exit_code, "count twice" in refused.stderr) == (1, True)
    async with server() as hub, Node.open("new.db", replica_id="new", peers=[hub.address]) as node:
        await node.wait_until_held(2, PATIENCE_SECONDS)

    assert (await calliope(f"repair {WRITE}")).exit_code == 0
    assert await kept_value("cash") == 23
    async with server() as node:
        assert await sold(node) == ["milk"]


async def test_it_refuses_to_write_what_could_count_twice_and_replaces_no_other_file():
    await fork(nothing, nothing, partial(count, amount=3, key="\x1b[2J\nwritten"), removes=False)
    async with Node.open("empty.db", replica_id="new"):
        pass
    before = Path("till/journal.db").read_bytes()

    for line, problem in {
        WRITE: "has not removed 'till'",
        "server.db till/journal.db --save swapped.jsonl --write": "has not removed",
        "till/journal.db empty.db --save lost.jsonl --write": "does not have the removal",
        "till/journal.db server.db --save till/journal.db": "choose another name",
    }.items():
        result = await calliope(f"repair {line}")
        assert (result.exit_code, problem in result.stderr) == (1, True), result.stderr

    assert Path("till/journal.db").read_bytes() == before
    assert (await calliope("repair till/journal.db server.db --write")).exit_code == 2
    assert "key  \\u001b[2J\\nwritten  PNCounter 3" in (await calliope(f"repair {WRITE} --force")).stdout


async def test_an_erasure_on_the_losing_side_reaches_the_kept_side():
    async def common(node: Node) -> None:
        members = node.journal.replicated_event_stream("members", Joined, replica_id="till", follows="observed")
        await members.persist(Joined("17", "ada@example.org"))

    await fork(common, nothing, lambda node: node.journal.forget("17"), keys=True)

    assert (await calliope(f"repair {WRITE}")).exit_code == 0

    async with server(keys="server-keys.db") as node:
        await node.wait_until_forgotten("17", timeout=PATIENCE_SECONDS)
        members = node.journal.replicated_event_stream("members", Joined, replica_id="server", follows="observed")
        assert await members.query().run_collect() == [Joined("17", "")]


async def test_a_device_that_a_hub_refuses_loses_no_write():
    async with Hub.open("hub", listen="127.0.0.1:0") as hub:
        await hub.registry.add_space("acme")
        secrets = {name: await hub.registry.add_device("acme", name) for name in ("till", "new")}

        def device(path: str, name: str) -> Node:
            return Node.open(path, cluster="acme", replica_id=name, secret=secrets[name], peers=[hub.address])

        async with device("till/journal.db", "till") as node:
            await count(node, 100)
            await node.wait_until_held(2, PATIENCE_SECONDS)
        await hub.registry.revoke("acme", "till")
        async with till(offline=True) as node:
            await count(node, 3)
            await sell(node, "milk")
        async with device("new.db", "new") as node:
            await node.replicator.get("cash", PNCounter, replicas=2, timeout=PATIENCE_SECONDS)

        written = await calliope("repair till/journal.db new.db --save lost.jsonl --write")

        assert written.exit_code == 0, written.output
        async with device("new.db", "new") as node:
            await node.wait_until_held(2, PATIENCE_SECONDS)
        async with hub.space("acme") as acme:
            assert ((await acme.node.replicator.get("cash", PNCounter)).value, await sold(acme.node)) == (103, ["milk"])


async def test_the_stored_sample_of_a_repair_is_not_written_again():
    """It has the journals and the file of a fork whose losing side added 3 to "cash" and sold milk."""
    with tarfile.open(Path(__file__).parents[2] / "data/stored/repair-1.tar.gz") as sample:
        sample.extractall(filter="data")

    assert (await calliope(f"repair {WRITE}")).exit_code == 0

    assert await kept_value("cash") == 23
    async with server() as node:
        assert await sold(node) == ["milk"]


async def removed_replica_is_repaired(url: str) -> None:
    async with server() as hub:
        async with Node.open(url, replica_id="till", peers=[hub.address]) as node:
            await count(node, 100)
            await node.wait_until_held(2, PATIENCE_SECONDS)
        await hub.remove("till")
    async with Node.open(url, replica_id="till", offline=True) as node:
        await count(node, 3)
        await sell(node, "milk")

    assert (await calliope(f"repair {url} server.db --save lost.jsonl --write")).exit_code == 0

    assert await kept_value("cash") == 103
    async with server() as node:
        assert await sold(node) == ["milk"]


async def test_it_serves_a_removed_replica_on_postgresql(postgres_url: str):
    await removed_replica_is_repaired(url_of_schema(postgres_url, new_schema()))


async def test_it_serves_a_removed_replica_on_nats():
    with nats.server() as url:
        await removed_replica_is_repaired(nats.url_of_journal(url, nats.new_journal()))
