"""No copy of a hub's files does harm in silence: in a second hub, after an erasure, or as an older registry."""

import shutil
import socket
import sqlite3
from contextlib import closing

import pytest

from calliope.flow.operators.retrying import Backoff
from replication.connections.links import Links
from replication.errors import PeerRefusedError
from replication.spaces import Reader, Registry, SpaceError, back_up_hub, move_in, move_out, restore_hub, restore_space
from replication.spaces.folder import Folder
from replication.spaces.tables import PAUSES
from tests.helpers.samples import STORED
from tests.integration.spaces.customers import add_guests
from tests.integration.spaces.hubs import PATIENCE, admitted, device, hub_in, told

pytestmark = pytest.mark.anyio


def name_of(registry: Registry) -> str:
    return f"{socket.gethostname()}:{registry.folder.path}/"


async def test_only_the_hub_that_a_move_names_takes_it(tmp_path, caplog):
    async with Registry.open(tmp_path / "1") as one, Registry.open(tmp_path / "2") as two:
        await one.add_space("acme")
        with pytest.raises(ValueError, match="HOST:FOLDER"):
            await move_out(one, "acme", tmp_path / "move", to="two")
        await move_out(one, "acme", tmp_path / "move", to=name_of(two))
        await move_in(two, shutil.copytree(tmp_path / "move", tmp_path / "copy"))
        with pytest.raises(SpaceError, match="--anyway"):
            await move_in(one, tmp_path / "move")
        assert ((await one.spaces())[0].state, caplog.text) == ("moved", "")
        await move_out(one, "acme", tmp_path / "again", to="three:/hub")
        assert "was moved out before" in caplog.text
        await move_in(one, tmp_path / "move", anyway=True)


async def test_a_move_that_names_no_hub_warns_only_if_it_is_undone_and_a_stored_one_names_its_hub(tmp_path, caplog):
    async with Registry.open(tmp_path / "hub") as registry, Registry.open(tmp_path / "2") as two:
        await registry.add_space("zeta")
        await move_out(registry, "zeta", tmp_path / "move")
        await move_in(registry, tmp_path / "move")
        assert "has undone the move" in caplog.text
        caplog.clear()
        await move_in(two, tmp_path / "move")
        assert not caplog.text
        shutil.copy(STORED / "hub-move-1.json", tmp_path / "move" / "hub-backup.json")
        with pytest.raises(SpaceError, match="is for the hub two:/var/lib/hub"):
            await move_in(registry, tmp_path / "move")


async def test_a_space_moves_on_from_a_hub_that_has_lost_its_moves(tmp_path):
    async def move(source: Registry, goal: Registry, name: str) -> None:
        await move_out(source, "acme", tmp_path / name)
        await move_in(goal, tmp_path / name)

    async with Registry.open(tmp_path / "1") as one, Registry.open(tmp_path / "2") as two:
        await one.add_space("acme")
        backup = await back_up_hub(one, tmp_path / "backups")
        await move(one, two, "there")
        await move(two, one, "back")
        async with Registry.open(tmp_path / "new") as new:
            await restore_hub(new, backup.folder)
            await move(new, two, "again")


async def test_an_erasure_names_each_copy_that_it_does_not_reach_once(tmp_path, caplog):
    async def warning_after(*people: str) -> str:
        caplog.clear()
        async with hub_in(tmp_path, keys=True) as hub, hub.space("acme") as acme:
            await acme.node.journal.forget(*people)
        return "".join(text for text in caplog.messages if "does not reach" in text)

    keys, move = tmp_path / "keys", tmp_path / "move"
    async with hub_in(tmp_path, keys=True) as hub:
        await admitted(hub, "acme")
        await add_guests(hub)
        backup = await back_up_hub(hub.registry, tmp_path / "backups", keys=keys)
        await restore_space(hub.registry, backup.folder, "acme", keys=keys)
        await move_out(hub.registry, "acme", move)
        await move_in(hub.registry, move)
    copies = [keys / backup.folder.name, move, *tmp_path.glob("hub/replaced/*/*")]
    warning = await warning_after("7")
    assert [str(each) in warning for each in copies] == [True] * 4
    assert not await warning_after()
    for each in copies:
        shutil.rmtree(each)
    assert not await warning_after("8")


async def test_a_hub_warns_while_it_keeps_the_keys_of_a_space_that_has_moved(tmp_path, caplog):
    async with hub_in(tmp_path, keys=True) as hub:
        await admitted(hub, "acme")
        await add_guests(hub)
        await move_out(hub.registry, "acme", tmp_path / "move")
    async with hub_in(tmp_path, keys=True) as hub:
        await back_up_hub(hub.registry, tmp_path / "backups", without_keys=True)
        await hub.registry.delete_space("acme")
        await back_up_hub(hub.registry, tmp_path / "backups", without_keys=True)
    assert caplog.text.count("keeps the keys of spaces that have moved") == 2


async def test_a_stored_registry_names_backups_that_the_hub_cannot_see(tmp_path, caplog):
    (tmp_path / "hub").mkdir()
    with closing(sqlite3.connect(tmp_path / "hub" / "registry.db")) as connection:
        for sample in ("hub-registry-1.sql", "hub-copies-1.sql"):
            connection.executescript((STORED / sample).read_text())
    async with hub_in(tmp_path, keys=True) as hub, hub.space("acme") as acme:
        await add_guests(hub)
        await acme.node.journal.forget("7")
    assert "looks restored" in caplog.text
    assert "/unmounted/keys" in caplog.text


@pytest.mark.parametrize("last_change", ["deleted", "restored too", "not written"])
async def test_no_revocation_is_undone_in_silence(tmp_path, caplog, monkeypatch, last_change):
    def kill(*_) -> None:
        raise InterruptedError

    folder = tmp_path / "hub"
    async with Registry.open(folder) as registry:
        await registry.add_space("acme")
        await registry.add_device("acme", "lost")
        await registry.new_token("acme")
    backup = shutil.copytree(folder, tmp_path / "backup")
    async with Registry.open(folder) as registry:
        if last_change == "not written":
            monkeypatch.setattr(Folder, "note_change", kill)
            with pytest.raises(InterruptedError):
                await registry.revoke("acme", "lost")
            assert (await registry.devices("acme"))[0].state == "admitted"
            return
        await registry.revoke("acme", "lost")
    assert not caplog.text
    shutil.copy2(backup / "registry.db", folder)
    (folder / "last-change").unlink()
    if last_change == "restored too":
        shutil.copy2(backup / "last-change", folder)
    async with Registry.open(folder):
        assert "valid again; repeat" in caplog.text


async def test_an_erasure_after_a_move_does_not_wait_for_the_pause_after_a_refusal(tmp_path, caplog, monkeypatch):
    monkeypatch.setitem(Links.__init__.__kwdefaults__, "refused", Backoff(first_seconds=3600, longest_seconds=3600))
    async with hub_in(tmp_path, keys=True) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret, tmp_path / "ana.db", keys=tmp_path / "keys.db") as ana:
            await ana.wait_until_held(2, PATIENCE)
            await move_out(hub.registry, "acme", tmp_path / "move")
            await told(caplog, "has moved")
            await move_in(hub.registry, tmp_path / "move")
            async with hub.space("acme") as acme:
                await acme.node.journal.forget("7")
                await acme.node.wait_until_forgotten("7", timeout=PATIENCE)


async def test_a_mistaken_folder_of_backups_is_named(tmp_path):
    async with Registry.open(tmp_path / "hub") as registry:
        backup = await back_up_hub(registry, tmp_path / "backups")
        with pytest.raises(SpaceError, match="would be deleted with it"):
            await back_up_hub(registry, backup.folder)
        with pytest.raises(SpaceError, match="there is no folder"):
            await restore_hub(registry, backup.folder, keys=tmp_path / "typo")


def test_each_pause_of_a_space_is_a_refusal_that_passes():
    assert all(PeerRefusedError("", f"the space 'acme' {why}").is_passing for why in PAUSES.values())
    assert not PeerRefusedError("", "this device was revoked").is_passing


async def test_erasures_do_not_wait_for_a_reader_whose_copy_was_opened_with_keys(tmp_path):
    async with hub_in(tmp_path, keys=True) as hub:
        [secret] = await admitted(hub, "acme", "rescue")
        reading = await hub.registry.add_device("acme", "screen", reader=True)
        async with device(hub, "acme", "screen", reading, tmp_path / "screen.db", Reader) as screen:
            await screen.sync(PATIENCE)
        copy = shutil.copy(tmp_path / "screen.db", tmp_path / "rescue.db")
        async with device(hub, "acme", "rescue", secret, copy, keys=tmp_path / "keys.db") as rescue:
            await rescue.journal.forget("7")
            await rescue.wait_until_forgotten("7", timeout=PATIENCE)
