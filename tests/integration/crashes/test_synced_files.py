"""When a call returns, the files that it has written are synced, and so are the folders with their names."""

import os
import re
import sys
from collections.abc import Iterable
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
from tests.integration.spaces.hubs import hub_in
from tests.integration.spaces.test_backups import Stay, add_guests

CALLS = "/^(write|pwrite64|sendfile|copy_file_range|fsync|fdatasync|(open|mkdir|link|unlink|rename)(at2?)?|rmdir)$"

DISPENSABLE = ("-shm", "-mark", "-node", "lock")
"""The endings of files that a power failure may take."""


class Disk:
    """Follows system calls, and knows what a power failure could lose."""

    def __init__(self) -> None:
        self.existing: set[Path] = set()
        self.contents: set[Path] = set()
        self.names: set[Path] = set()

    def follow(self, call: str) -> None:
        name = call.partition("(")[0]
        opened = [*map(Path, re.findall(r"\d<([^>]*)>", call))]
        named = [Path(*parts) for parts in re.findall(r'(?:<([^>]*)>, )?"([^"]*)"', call)]
        if name in ("write", "pwrite64", "sendfile", "copy_file_range"):
            self.contents.add(opened[name == "copy_file_range"])
        elif name.endswith("sync"):
            self.contents.discard(opened[0])
            self.names = {path for path in self.names if path.parent != opened[0]}
        elif name.startswith(("unlink", "rmdir")):
            for paths in (self.existing, self.contents, self.names):
                paths.discard(named[0])
        elif name.startswith("rename"):
            old, new = named
            for paths in (self.existing, self.contents, self.names):
                moved = {path for path in paths if path.is_relative_to(old)}
                paths.difference_update(moved)
                paths.update(new / path.relative_to(old) for path in moved)
            self.names.add(new)
        elif (name.startswith(("mkdir", "link")) or "O_CREAT" in call) and named[-1] not in self.existing:
            self.existing.add(named[-1])
            self.names.add(named[-1])


def unsynced_after_steps(calls: Iterable[str], folder: Path) -> dict[str, list[str]]:
    disk, found = Disk(), {}
    for call in calls:
        if step := re.match(r'write\(1<[^>]*>, "done: (.*?)"', call):
            found[step[1]] = sorted(
                f"{kind} of {path.relative_to(folder)}"
                for kind, paths in (("content", disk.contents), ("name", disk.names))
                for path in paths
                if path.is_relative_to(folder) and not path.name.endswith(DISPENSABLE)
            )
            disk.contents, disk.names = set(), set()
        elif str(folder) in call and not re.search(r"\) += -1 E", call):
            disk.follow(call)
    return found


def done(step: str) -> None:
    os.write(1, f"done: {step}".encode())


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
