"""What tools show of keys and records, without a node and without the classes."""

from collections import Counter
from functools import partial
from io import StringIO
from pathlib import Path

import aiohttp
import pytest
from rich.console import Console

from calliope import Journal
from calliope.stores.replica_store import StoredState
from crdts import GCounter, ORMap, ORSet
from replication import Node
from replication.commands import status
from replication.http_api.server import Tokens, serving, serving_journal
from replication.keys.states.record import decode_record, encode_record
from replication.records.inspection import journal_keys
from replication.records.inspection.counts import count_keys
from replication.records.inspection.journal_keys import found_keys
from tests.unit.replication.records.devices import Inspection, Part, alone, command, key_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def add(node, *keys):
    for key in keys:
        await node.replicator.update(key, ORSet, lambda cart: cart.add("milk"))


async def fill(device):
    """Leave one key and three records. Stored states lack the last changes."""
    first, _, _ = await device.things.insert([Inspection("Mill"), Inspection("Lift"), Inspection("Pump")])
    await add(device.node, "deleted")
    await device.node.replicator.checkpoint()
    await device.things.delete(first)
    await device.node.replicator.delete("deleted")
    await add(device.node, "cart")
    await (await device.records.collection("parts", Part)).insert(Part("valve"))


def files_in(folder: Path):
    return {file.name: file.read_bytes() for file in folder.iterdir()}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["export", "streams", "verify"])
async def test_commands_count_keys_and_records_and_change_nothing(tmp_path, name):
    counts = "1 key and 3 records (parts: 1, things: 2)"
    async with alone(tmp_path) as device:
        await fill(device)
        told = [await command(tmp_path, name, "journal.db")]
    before = files_in(tmp_path)
    told.append(await command(tmp_path, name, "journal.db"))
    assert files_in(tmp_path) == before
    for each in told:
        assert each.exit_code == 0
        if name == "verify":
            assert each.stdout.endswith(f" pages; {counts}, all decoded\n")
        else:
            assert (each.stdout, counts in each.stderr) == ("", True)


@pytest.mark.slow
async def test_the_backup_that_export_advises_has_the_records_and_a_selection_gets_no_note(tmp_path):
    async with alone(tmp_path) as device:
        await fill(device)
    assert "`calliope backup JOURNAL FOLDER`" in (await command(tmp_path, "export", "journal.db")).stderr
    await command(tmp_path, "backup", "journal.db", "saved")
    await command(tmp_path, "restore", "saved", "restored.db")
    assert "1 key and 3 records" in (await command(tmp_path, "streams", "restored.db")).stderr
    for name in ("export", "streams"):
        assert (await command(tmp_path, name, "journal.db", "--prefix", "order-")).stderr == ""


@pytest.mark.slow
async def test_verify_finds_a_state_that_has_its_checksum_but_cannot_be_decoded(tmp_path):
    async with Journal.open(tmp_path / "j.db") as journal:
        await journal.store.save_states([StoredState("cart", "ORSet", b"\x01"), StoredState("old", "~ORSet", b"\x01")])
    told = await command(tmp_path, "verify", "j.db")
    assert told.exit_code == 1
    assert [line.partition(":")[0] for line in told.stdout.splitlines()] == [
        "key 'cart'",
        "key 'old'",
        "j.db is damaged in 2 places",
    ]


@pytest.mark.slow
async def test_verify_says_that_it_has_not_decoded_a_type_of_the_application(tmp_path):
    async with Node.open(tmp_path / "j.db", replica_id="anna") as node:
        await add(node, "cart", "own")
        await node.replicator.checkpoint()
    async with Journal.open(tmp_path / "j.db") as journal:
        record = decode_record("own", (await journal.store.load_state("own")).body)
        record.types[0].type_name = "shop.Stock"
        await journal.store.save_states([StoredState("own", "shop.Stock", encode_record(record))])
    told = await command(tmp_path, "verify", "j.db")
    assert (told.exit_code, told.stderr) == (0, "")
    assert "; 2 keys, all decoded but 1, whose type" in told.stdout


@pytest.mark.slow
@pytest.mark.parametrize("decodes_all", [False, True])
async def test_what_an_edit_has_left_of_a_deleted_record_does_not_count(both, decodes_all):
    gone, _ = await both.anna.things.insert([Inspection("Mill"), Inspection("Lift")])
    await both.meet()
    both.cut()
    await both.anna.things.delete(gone)
    both.ben.records._backend.tables.followed["things"].mirror.close()  # or it would clear the remains
    async with both.ben.things.edit(gone) as record:
        record.score = 1
    await both.meet()
    assert await both.anna.node.replicator.find(key_of(gone)) is not None
    for _ in ("in the log", "in a state"):
        assert (await count_keys(both.anna.node.journal, decodes_all=decodes_all)).collections == Counter(things=1)
        await both.anna.node.replicator.checkpoint()


@pytest.mark.slow
async def test_expired_keys_and_those_of_the_node_do_not_count(device, monkeypatch):
    await add(device.node, "cart", "session")
    await device.node.replicator.expire("session", 3600)
    journal = device.node.journal
    assert (await count_keys(journal)).keys == 2
    monkeypatch.setattr(journal, "now", partial(int, journal.now() + 7200 * 10**6))
    assert (await count_keys(journal)).keys == 1


@pytest.mark.slow
async def test_pages_have_each_key_once_while_a_node_writes_and_compacts(tmp_path, monkeypatch):
    monkeypatch.setattr(journal_keys, "PAGE_VALUES", 2)
    async with Node.open(tmp_path / "j.db", replica_id="anna") as node:
        await add(node, "a", "c", "e", "g")
        await node.replicator.checkpoint()
        await add(node, "b", "d", "f")
        async with Journal.open(tmp_path / "j.db", read_only=True) as journal:
            seen = []
            async for found in found_keys(journal, values=True):
                seen += [found.key] * found.exists
                if found.key == "a":
                    await node.replicator.delete("f")
                    await add(node, "h")
                    await node.replicator.checkpoint()
                    await node.journal.store.forget_operations(through=node.journal.store.checkpoint)
    assert seen == ["a", "b", "c", "d", "e", "g", "h"]


@pytest.mark.slow
async def test_the_page_lists_collections_records_and_keys_without_a_node(device, tmp_path, monkeypatch):
    monkeypatch.setattr(journal_keys, "PAGE_VALUES", 2)
    async with (
        Journal.open(tmp_path / "journal.db", read_only=True) as journal,
        serving_journal(journal, "127.0.0.1:0", Tokens(admit_all=True)) as url,
        aiohttp.ClientSession(url, raise_for_status=True) as client,
    ):

        async def get(path, **parameters):
            return await (await client.get(f"/ui/data/{path}", params=parameters)).json()

        mill = await device.things.insert(Inspection("<b>Mill", notes="rust", parts=[Part("valve")], visits=2))
        await device.node.replicator.update(key_of("x"), GCounter, lambda counter: counter.increment())
        await device.node.replicator.update(key_of("y"), ORMap, lambda odd: odd.update(1, ORSet, lambda s: s.add(1)))
        await add(device.node, "basket", "cart")
        assert await get("collections") == {
            "collections": [{"name": "things", "records": 3}],
            "keys": 2,
            "document_keys": 0,
        }
        assert (await get("keys"))["keys"] == [
            {"key": key, "type": "ORSet", "value": ["milk"]} for key in ("basket", "cart")
        ]
        first = await get("keys", prefix=key_of(""), limit=1)
        assert first["next"] == key_of(mill)
        assert {field["name"]: field["value"] for field in first["keys"][0]["fields"]} == {
            "site": "<b>Mill",
            "due": "2027-01-04",
            "status": "open",
            "score": 0,
            "main": None,
            "notes": "rust",
            "parts": [{"name": "valve", "sizes": []}],
            "visits": 2,
        }
        others = (await get("keys", prefix=key_of(""), after=first["next"]))["keys"]
        assert ["is no record" in each["error"] for each in others] == [True, True]


@pytest.mark.slow
async def test_records_do_not_crowd_out_keys_in_the_status_on_a_terminal(tmp_path, monkeypatch):
    async def on_terminal(*options):
        screen = StringIO()
        with monkeypatch.context() as patch:
            patch.setattr(status, "Console", lambda: Console(file=screen, force_terminal=True, width=200))
            assert (await command(tmp_path, "status", url, *options)).exit_code == 0
        return {word for word in (*keys, "calliope:record:", "more", "Records") if word in screen.getvalue()}

    keys = ("basket", "cart", "wishes")
    async with alone(tmp_path) as device, serving(device.node, "127.0.0.1:0", Tokens(admit_all=True)) as url:
        await device.things.insert([Inspection("Mill"), Inspection("Lift"), Inspection("Pump")])
        await add(device.node, *keys)

        assert await on_terminal() == await on_terminal("--keys", "3") == {*keys, "Records"}
        assert await on_terminal("--keys", "2") == {"basket", "cart", "more", "Records"}
        assert await on_terminal("--prefix", "c") == {"cart", "Records"}
        assert await on_terminal("--prefix", key_of("")) == {"calliope:record:"}
        for options in ((), ("--format", "jsonl")):  # programs get every key
            assert (await command(tmp_path, "status", url, *options)).stdout.count(key_of("")) == 3
