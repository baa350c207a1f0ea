"""A hub after a full disk, and commands that are mistyped, interrupted or run by the wrong user."""

import os
import signal
import sys
import threading
from types import SimpleNamespace

import anyio
import anyio.from_thread
import anyio.to_thread
import apsw
import pytest
from aiohttp import web
from click.testing import CliRunner

from calliope.errors import StorageError, StorageFullError
from calliope.stores.sqlite import frozen
from replication.commands import hub as commands
from replication.errors import SpaceError, SpaceUnavailableError
from replication.http_api.guard.paths import HIDDEN_FOLDER, hide_paths, without_paths
from replication.restarts import restores, run_file
from replication.spaces import back_up_hub, health, move_out, open_spaces, restore_space
from replication.spaces.backups import placing
from tests.helpers.waiting import until
from tests.integration.spaces.hub_requests import asked, command, metrics, probes
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in, items_at

pytestmark = pytest.mark.anyio


@pytest.fixture
async def hub(tmp_path, monkeypatch):
    monkeypatch.setattr(health, "REUSE_SECONDS_MAX", 0)
    monkeypatch.setattr(open_spaces, "FILES_SECONDS", 0.05)
    monkeypatch.setattr(open_spaces, "FAILED_SECONDS", 0)
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        yield hub


@pytest.mark.parametrize("writes_left", [0, 1])
@pytest.mark.parametrize("is_copied", [False, True])
async def test_closing_on_a_full_disk_is_no_restore(tmp_path, monkeypatch, caplog, writes_left, is_copied):
    writes = [restores._remember] * writes_left

    async def remember(*arguments):
        if not writes:
            raise StorageFullError("full")
        await writes.pop()(*arguments)

    with monkeypatch.context() as patch:
        async with hub_in(tmp_path) as hub:
            await admitted(hub, "acme")
            await items_at(hub, "acme")
            patch.setattr(restores, "_remember", remember)
    monkeypatch.setattr(restores, "STOP_SECONDS", PATIENCE)
    if is_copied:  # the files of a copy have other times of change and of birth
        monkeypatch.setattr(restores, "_changed", lambda _: b"%d" % 2**62)
        monkeypatch.setattr(run_file, "birth_ns", lambda _: 2**62)
    async with hub_in(tmp_path) as hub:
        await items_at(hub, "acme")
    assert ("after a restore" in caplog.text) == is_copied


async def test_a_space_that_failed_on_a_full_disk_recovers_without_a_request(hub, monkeypatch):
    async def fail(*_):
        raise StorageError("full")

    with monkeypatch.context() as patch:
        patch.setattr(open_spaces.OpenSpace, "_run", fail)
        patch.setattr(open_spaces.OpenSpace, "_note_closed", fail)
        with pytest.raises(SpaceUnavailableError):
            await items_at(hub, "acme")
    await until(lambda: not hub._spaces.failed)
    assert await probes(hub) == [200, 200, 200]


async def test_a_hub_is_not_ready_while_most_spaces_wait_for_a_restore(hub, tmp_path, monkeypatch):
    backup = await back_up_hub(hub.registry, tmp_path / "backups")
    with monkeypatch.context() as patch:
        patch.setattr(placing, "_swap", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            await restore_space(hub.registry, backup.folder, "acme")
    assert await probes(hub) == [200, 503, 200]
    assert (await metrics(hub))["paused_spaces"] == 1
    await restore_space(hub.registry, backup.folder, "acme")
    await move_out(hub.registry, "acme", tmp_path / "move")
    assert await probes(hub) == [200, 200, 200]


async def test_a_space_is_ready_while_its_devices_are_off(hub):
    async with device(hub, "acme", "ana", await hub.registry.add_device("acme", "ana")) as node:
        await add(node, "milk", 2)
    assert (await asked(f"http://{hub.address}/spaces/acme/ready", await hub.registry.new_token("acme")))[0] == 200


async def test_a_hub_does_not_invite_clients_of_documents(hub):
    status, text = await asked(f"http://{hub.address}/spaces/acme/documents/a", await hub.registry.new_token("acme"))
    assert (status, "serves no documents" in text) == (404, True)


async def test_a_backup_names_the_disk_that_is_full(hub, tmp_path, monkeypatch):
    def small(path):
        connection = apsw.Connection(path)
        connection.pragma("max_page_count", 1)
        return connection

    await items_at(hub, "acme")
    monkeypatch.setattr(frozen, "apsw", SimpleNamespace(**vars(apsw) | {"Connection": small}))
    with pytest.raises(SpaceError, match=r"acme: .*full.*elsewhere.*free room"):
        await back_up_hub(hub.registry, tmp_path / "elsewhere")


@pytest.mark.parametrize("error", [apsw.FullError(), apsw.IOError()])
def test_the_errors_of_a_full_disk_name_the_remedy(error):
    assert "free room" in str(frozen.translated(error, "journal.db", is_opening=True))


async def test_the_list_tells_a_full_space_from_a_large_file(hub, tmp_path):
    await items_at(hub, "acme")
    [space] = await hub.registry.spaces()
    for limit, is_full in (1, True), (hub.registry.folder.used_bytes(space.journal.parent.name) + 1, False):
        await hub.registry.set_limit("acme", limit)
        assert f"limit {limit:,} ({'full' if is_full else 'not full'})" in await command(tmp_path / "hub", "list")


async def test_a_restore_into_a_mistyped_folder_says_that_it_begins_a_hub(hub, tmp_path):
    backup = await command(tmp_path / "hub", "backup", str(tmp_path / "backups"))
    assert "had no hub" in await command(tmp_path / "hbu", "restore", backup, "acme")
    assert "had no hub" not in await command(tmp_path / "hub", "restore", backup, "acme")


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no user ids")
async def test_another_user_places_no_files_that_the_hub_cannot_read(hub, tmp_path, monkeypatch):
    backup = await command(tmp_path / "hub", "backup", str(tmp_path / "backups"))
    monkeypatch.setattr(os, "geteuid", lambda: os.getuid() + 1)
    assert "as the owner of" in await command(tmp_path / "hub", "restore", backup, "acme", code=1)


def test_ctrl_c_waits_for_the_thread_that_writes_files(tmp_path, monkeypatch):
    steps, has_cleaned = [], threading.Event()

    def write():
        anyio.from_thread.run_sync(signal.raise_signal, signal.SIGINT)
        has_cleaned.wait(0.2)
        steps.append("written")

    async def work(*_, **_options):
        try:
            await anyio.to_thread.run_sync(write)
        finally:
            steps.append("cleaned")
            has_cleaned.set()

    monkeypatch.setattr(commands.Registry, "add_space", work)
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores the signal
    try:
        assert CliRunner().invoke(commands.hub, ["add-space", "acme", "--data", str(tmp_path)]).exit_code
    finally:
        signal.signal(signal.SIGINT, before)
    assert steps == ["written", "cleaned"]


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("No such file: '/srv/Smith, Jones/price list'", "No such file: '…'"),
        ("/my big disk/the marks/a1 is missing; see /a/b", "… is missing; see …"),
        ("/hub/spaces/a1/open orders.db was deleted", "… was deleted"),
        (r"failed (C:\Program Files (x86)\shop\view.db: full)", "failed (…: full)"),
        ("sqlite:////srv/view.db is locked", "sqlite:… is locked"),
    ],
)
def test_paths_with_blanks_are_left_out(text, shown):
    assert without_paths(text, "/hub") == shown


@pytest.mark.parametrize("route", ["outboxes", "process-list", "events/1", "keys"])
def test_the_web_page_shows_paths_only_in_the_data_of_the_customer(route):
    response = web.json_response([{"error": "/srv/shop/a"}])
    hide_paths(SimpleNamespace(path=f"/ui/data/{route}", app={HIDDEN_FOLDER: "/hub"}), response)
    assert ("/srv" in response.text) == (route in ("events/1", "keys"))


def test_the_commands_name_a_new_hub_and_a_space_without_a_journal(tmp_path, monkeypatch):
    monkeypatch.setattr(commands, "note", print)  # as on a terminal

    def output_of(*arguments):
        return CliRunner().invoke(commands.hub, [*arguments, "--data", str(tmp_path)]).output

    assert ["that hub is new" in output_of("add-space", name) for name in ("acme", "other")] == [True, False]
    assert output_of("list").count("no journal") == 2
