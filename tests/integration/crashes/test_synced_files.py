"""When a call returns, the files that it has written are synced, and so are the folders with their names."""

import sys
from pathlib import Path
from unittest.mock import patch

import anyio
import pytest

from calliope import Journal
from calliope.copying import back_up, restore
from calliope.stores.files import sync_folder
from replication.commands.repair.findings import saved_file
from replication.spaces import Registry, back_up_hub, move_in, move_out, restore_hub
from replication.spaces.backups import saving
from replication.spaces.backups.manifest import backups_in
from tests.data.stored import write_archive
from tests.integration.crashes.system_calls import has_strace, traced
from tests.integration.crashes.unsynced import CALLS, done, unsynced_after_steps
from tests.integration.spaces.customers import Stay, add_guests
from tests.integration.spaces.hubs import hub_in


async def use_journals(folder: Path) -> None:
    async with Journal.open(folder / "stays.db", keys=folder / "keys.db") as journal:
        await journal.event_stream("stays", Stay).persist(Stay("7", "Main Street"))
        done("a new key")
        await journal.forget("7")
        done("forget")
    await write_archive.write(folder)
    done("archive")
    await back_up(folder / "j.db", folder / "backup", archive=folder / "old.db")
    done("back_up")
    await restore(folder / "backup", folder / "restored.db", archive=folder / "restored-old.db")
    done("restore")
    with saved_file(folder / "repair.jsonl", "", []):
        pass
    done("repair")


async def use_hubs(folder: Path) -> None:
    async with Registry.open(folder / "srv/hub") as registry:
        await registry.add_space("acme")
        await registry.add_device("acme", "ana")
        done("add_device")
        await registry.revoke("acme", "ana")
        done("revoke")
        async with hub_in(folder / "srv", keys=True) as hub:
            await add_guests(hub)
        done("the application")
        saving.RECENT_SECONDS = 0  # or the second backup would copy these new files again
        for step in ("back_up_hub", "a backup of links"):
            await back_up_hub(registry, folder / "backups", keys=folder / "keys")
            done(step)
        await restore_hub(registry, backups_in(folder / "backups")[0], keys=folder / "keys")
        done("restore_hub")
        await move_out(registry, "acme", folder / "move")
        done("move_out")
    async with Registry.open(folder / "other") as other:
        await move_in(other, folder / "move")
        done("move_in")


@pytest.mark.slow
def test_keys_registries_backups_and_restores_are_durable(tmp_path):
    if not has_strace():
        pytest.skip("strace is not installed, or may not trace processes here")
    found = unsynced_after_steps(traced(CALLS, tmp_path / "trace", __name__, str(tmp_path)), tmp_path)
    # The application does not sync its own file. That shows that the check can fail.
    assert {Path(each).name for each in found.pop("the application")} == {"view.txt"}
    assert "move_in" in found
    assert [file.stat().st_nlink for file in tmp_path.glob("backups/*/spaces/*/journal.db")] == [2, 2]
    assert {step: files for step, files in found.items() if files} == {}


def test_a_folder_that_allows_only_writing_is_synced_with_all_others(tmp_path):
    with patch("os.open", side_effect=PermissionError), patch("os.sync") as sync:  # root could open any real folder
        sync_folder(tmp_path)
    sync.assert_called_once_with()


if __name__ == "__main__":
    for use in (use_journals, use_hubs):
        anyio.run(use, Path(sys.argv[1]))
