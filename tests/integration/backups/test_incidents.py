"""What an operator does with a damaged journal, or after a bad deployment."""

import re
import sys
from contextlib import AsyncExitStack
from dataclasses import dataclass
from types import ModuleType

import pytest

from calliope.copying import back_up
from calliope.synchronous import SyncJournal
from crdts import LWWRegister
from replication import Node
from replication.records import Records
from replication.transports.memory import MemoryNetwork
from tests.helpers.damage import zero_pages
from tests.helpers.manual import programs_in
from tests.helpers.waiting import PATIENCE_SECONDS
from tests.integration.commands.shells import ROOT, Shell

PAGE = "docs/production/backup.md"
DAMAGED, RESTORED = "lost/orders.db", "orders.db"


@dataclass
class Rung:
    receipt: str


def sell(path, numbers):
    with SyncJournal.open(path, durability="relaxed", clock=lambda: 10**15) as journal:
        for number in numbers:
            journal.event_stream("till", Rung).persist(Rung(f"<{number}>" + "." * 900))


@pytest.fixture
def shell(tmp_path):
    """A journal with 60 events, and its restored backup with 40."""
    shell = Shell(tmp_path)
    (tmp_path / "lost").mkdir()
    sell(tmp_path / DAMAGED, range(1, 41))
    shell.succeed("backup", DAMAGED, "monday")
    sell(tmp_path / DAMAGED, range(41, 61))
    shell.succeed("restore", "monday", RESTORED)
    return shell


@pytest.mark.parametrize("marker", [b"<1>..", b"<20>.."])
def test_the_steps_of_the_manual_save_the_events_since_the_backup(shell, caplog, marker):
    events = shell.events(DAMAGED)
    zero_pages(shell.folder / DAMAGED, marker)
    before = (shell.folder / DAMAGED).read_bytes()
    section = (ROOT / PAGE).read_text(encoding="utf-8").split("## A damaged journal")[1].split("\n## ")[0]
    for command in re.findall(r"(?m)^\$ calliope (.*)", section) * 2:
        done = shell.run(*command.split())
        assert (done.returncode, "compared:" in done.stdout) == (0, False), done.stderr
    assert re.search(r"damaged.* \d of the target's events were not compared.*after position 40", caplog.text)
    assert shell.events(RESTORED) == events
    assert (shell.folder / DAMAGED).read_bytes() == before


def test_a_copy_that_is_to_compare_everything_fails_after_it_has_copied(shell):
    zero_pages(shell.folder / DAMAGED, b"<20>..")
    done = shell.run("copy", DAMAGED, RESTORED)
    assert (done.returncode, done.stdout, len(shell.events(RESTORED))) == (1, "", 60)
    assert "All 60 events were copied, but the comparison" in done.stderr


@pytest.mark.parametrize(
    ("marker", "written", "words"),
    [
        (b"<20>..", [99, 42], "at position 41 it has"),  # although the last events are equal
        (b"<20>..", range(41, 62), "which the source does not have"),
        (b"<40>..", [], "where the target ends"),
        (b"<50>..", [], "is damaged"),
    ],
)
def test_a_copy_neither_mixes_histories_nor_leaves_a_gap(shell, marker, written, words):
    zero_pages(shell.folder / DAMAGED, marker)
    sell(shell.folder / RESTORED, written)
    before = shell.events(RESTORED)
    done = shell.run("copy", DAMAGED, RESTORED, "--no-verify")
    assert (done.returncode > 0, words in done.stderr) == (True, True), done.stderr
    assert shell.events(RESTORED) == before


def test_a_copy_does_not_pass_over_a_deletion_since_the_backup(shell):
    with SyncJournal.open(shell.folder / DAMAGED) as journal:
        journal.event_stream("guest", Rung).persist(Rung("private"))
        journal.delete_stream("guest")
    zero_pages(shell.folder / DAMAGED, b"<20>..")
    assert "archived or deleted" in shell.run("copy", DAMAGED, RESTORED, "--no-verify").stderr
    assert len(shell.events(RESTORED)) == 40


def test_an_export_replaces_an_export_but_no_journal(shell):
    zero_pages(shell.folder / DAMAGED, b"SQLite format 3")
    (shell.folder / f"{DAMAGED}-mark").touch()  # as a durable journal has
    for output in ("monday/journal.db", "monday/journal.db-wal", DAMAGED):
        done = shell.run("export", RESTORED, "-o", output)
        assert (done.returncode, "is a file of a journal" in done.stderr) == (2, True)
    assert "is whole: 40 events" in shell.succeed("verify", "monday")
    assert [shell.run("export", RESTORED, "-o", "all.jsonl").returncode for _ in range(2)] == [0, 0]


def test_verify_checks_the_archive_of_a_backup_too(shell):
    with SyncJournal.open(shell.folder / RESTORED, archive=shell.folder / "old.db") as journal:
        journal.archive(stream_id="till")
    shell.succeed("backup", RESTORED, "friday", "--archive", "old.db")
    assert shell.succeed("verify", "friday").count("is whole") == 2
    archive = shell.folder / "friday/archive.db"
    for harm, words in (lambda: zero_pages(archive, b"till"), "damaged"), (archive.unlink, "missing"):
        harm()
        done = shell.run("verify", "friday")
        assert (done.returncode, f"archive.db is {words}" in done.stdout) == (1, True)


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_recipe_brings_overwritten_values_back_on_all_replicas(tmp_path, monkeypatch, caplog):
    async def opened(name):
        transport = network.transport(name, address=name, cluster="chain")
        node = await stack.enter_async_context(
            Node.open(f"{name}.db", replica_id=name, transport=transport, peers=["shop", "till"])
        )
        records = await stack.enter_async_context(Records.open(node, f"{name}-index.db"))
        return node, await records.collection("products", recipe.Product)

    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(sys.modules, "recipe", recipe := ModuleType("recipe"))
    exec(programs_in(PAGE)[0].removesuffix("asyncio.run(main())\n"), vars(recipe))
    saved = {"tea": recipe.Product(450), "jam": recipe.Product(300)}
    async with MemoryNetwork() as network, AsyncExitStack() as stack:
        (shop, products), (till, products_at_till) = await opened("shop"), await opened("till")
        await products.insert_many(saved)
        await shop.replicator.update("currency", LWWRegister, lambda register: register.assign("EUR"))
        await shop.wait_until_held(2, PATIENCE_SECONDS)
        await back_up("shop.db", "yesterday")

        await till.replicator.update("currency", LWWRegister, lambda register: register.assign("?"))
        await products_at_till.replace("tea", recipe.Product(0), was=saved["tea"])
        await products_at_till.delete("jam")
        await till.wait_until_held(2, PATIENCE_SECONDS)

        await recipe.bring_back(shop, products, "yesterday")
        await shop.wait_until_held(2, PATIENCE_SECONDS)
        assert await products_at_till.find() == await products.find() == saved
        assert (await till.replicator.find("currency")).value == "EUR"
    assert caplog.messages == []
