"""A node or hub that has met a full disk or damage says so, and its probes stay as they are."""

import re
import shutil
from contextlib import suppress
from dataclasses import dataclass

import pytest

from calliope import CorruptJournalError, Journal, JournalError
from replication import Node, Transfer
from replication.core.exchange.transfers import Transfers
from replication.spaces import back_up_hub, health, restore_space
from replication.transports.memory import MemoryNetwork
from tests.helpers.damage import zero_pages
from tests.integration.crashes.faulty_file_layer import NO_FAULT, Fault, FaultyFileLayer, fail_io, fill_disk
from tests.integration.spaces.hub_requests import metrics, probes
from tests.integration.spaces.hubs import hub_in
from tests.unit.replication.http_api.http_nodes import api_of
from tests.unit.replication.nodes.operation.operators import status_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@dataclass
class Jotted:
    text: str


def notes(journal):
    return journal.event_stream("notes", Jotted)


async def fill(journal):
    for number in range(30):
        await notes(journal).persist(Jotted(f"note<{number}>" + "." * 900))


async def meet_damage(journal):
    with pytest.raises(CorruptJournalError):
        await notes(journal).query().run_collect()


async def check_shown(api, kinds, words=""):
    text = await (await api.client.get("/metrics")).text()
    assert re.findall(r'journal_fault{kind="(\w+)"} 1', text) == kinds
    fault, status = (await api.get("/ui/data/about"))["fault"], await status_of(api)
    assert words in fault
    assert re.findall(r"(?m)^fault  (.*)", status.stdout) == ([fault] if kinds else [])
    assert (status.exit_code, (await api.get("/health"))["status"], (await api.get("/ready"))["status"]) == (
        0,
        "ok",
        "ready",
    )


@pytest.mark.parametrize(("strike", "kind", "words"), [(fill_disk, "full", "full"), (fail_io, "io", "I/O error")])
async def test_a_failed_write_is_shown_until_something_is_written(tmp_path, monkeypatch, strike, kind, words):
    monkeypatch.setattr(Transfers, "of", lambda *_: (Transfer(0), Transfer(9, is_slow=True)))
    layer = FaultyFileLayer()
    async with (
        MemoryNetwork() as network,
        Node(
            layer.journal(tmp_path / "a.db"), network.transport("a", address="a"), replica_id="a", local=["notes"]
        ) as node,
        api_of(node) as api,
    ):
        await notes(node.journal).persist(Jotted("first"), event_id="1")
        await check_shown(api, [])
        layer.fault = Fault(1, strike, times=10**6, concerns=lambda call: call.kind == "write")
        with pytest.raises(JournalError):
            await notes(node.journal).persist(Jotted("second"))
        with suppress(JournalError):
            await notes(node.journal).persist(Jotted("first"), event_id="1")  # a repetition needs no room
        await check_shown(api, [kind], words)
        assert "slow link" not in (await status_of(api)).stdout
        layer.fault = NO_FAULT
        await notes(node.journal).persist(Jotted("second"))
        await check_shown(api, [])
        assert "slow link" in (await status_of(api)).stdout


async def test_damage_is_shown_although_writes_succeed(tmp_path):
    async with Journal.open(tmp_path / "a.db") as journal:
        await fill(journal)
    zero_pages(tmp_path / "a.db", b"note<15>")
    async with Node.open(tmp_path / "a.db", replica_id="a") as node, api_of(node) as api:
        await meet_damage(node.journal)
        await notes(node.journal).persist(Jotted("later"))
        await check_shown(api, ["damage"], "damaged")


@pytest.mark.parametrize("by_hand", [False, True])
async def test_a_hub_counts_a_damaged_space_until_it_is_restored(tmp_path, monkeypatch, caplog, by_hand):
    monkeypatch.setattr(health, "REUSE_SECONDS_MAX", 0)
    async with hub_in(tmp_path) as hub:
        await hub.registry.add_space("acme")
        async with hub.space("acme") as acme:
            await fill(acme.node.journal)
        backup = await back_up_hub(hub.registry, tmp_path / "backups")
    shutil.copytree(acme.folder, tmp_path / "saved")
    zero_pages(acme.folder / "journal.db", b"note<15>")
    async with hub_in(tmp_path) as hub, hub.space("acme") as acme:
        await meet_damage(acme.node.journal)
        assert ((await metrics(hub))["failed_spaces"], await probes(hub)) == (1, [200, 200, 200])
    assert "the journal of the space acme is damaged" in caplog.text
    assert (tmp_path / "hub/damaged" / acme.folder.name).read_bytes() == b""  # the stored form
    async with hub_in(tmp_path) as hub:
        async with hub.space("acme"):
            assert (await metrics(hub))["failed_spaces"] == 1
        if not by_hand:
            await restore_space(hub.registry, backup.folder, "acme")
            assert (await metrics(hub))["failed_spaces"] == 0
    if by_hand:
        shutil.rmtree(acme.folder)
        shutil.copytree(tmp_path / "saved", acme.folder)
    async with hub_in(tmp_path) as hub, hub.space("acme"):
        assert (await metrics(hub))["failed_spaces"] == 0
