"""The `calliope hub` commands that back up, restore, salvage and move spaces."""

import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import click

from calliope.copying.manifest import JOURNAL
from calliope.stores.files import exists
from calliope.stores.replica.record_files import beside
from replication.commands.hub_calls import call_registry, folder_option, run_to_end
from replication.commands.journals import checked_arguments
from replication.commands.output import counted, echo, note
from replication.commands.output.missing_files import missing_in_backup
from replication.errors import SpaceError
from replication.spaces import HubBackup, back_up_hub, move_in, move_out, restore_hub, restore_space
from replication.spaces.backups.manifest import read_manifest
from replication.spaces.backups.salvaging import Salvaged, salvage_hub
from replication.spaces.folder import Folder, checked_path
from replication.spaces.registry import Registry

_DELETIONS_RETURN = (
    "devices will repeat their later changes, deletions included. To get deleted records back, insert them again:"
    ' see "Get deleted records back" in the manual'
)

_keys_option = click.option(
    "--keys", metavar="FOLDER", help="The backups of the keys of personal data, and of the views of spaces with keys."
)
_without_keys_option = click.option("--without-keys", is_flag=True, help="Leave those keys and views out.")
_archives_option = click.option(
    "--ignore-missing-archives", is_flag=True, help="Accept that archived events are left out."
)


@click.command("backup")
@folder_option
@click.argument("folder")
@_keys_option
@_without_keys_option
@_archives_option
def backup(data: str, folder: str, keys: str | None, **flags: bool) -> None:
    """Add a backup of the whole hub to FOLDER, and print its path.

    Unchanged spaces share their files with the previous backup. Each backup is complete, so you can delete any other.
    """
    made = call_registry(
        data, lambda registry: back_up_hub(registry, folder, keys=keys, **flags), doing="saving the spaces"
    )
    echo(str(made.folder))
    note(f"{counted(len(made.copied), 'space')} copied, {len(made.unchanged):,} unchanged")
    for line in call_registry(data, partial(_missing_files, made), doing="counting the missing files"):
        echo(line, err=True)  # scripts read the path from the standard output


async def _missing_files(made: HubBackup, registry: Registry) -> list[str]:
    """Return a line for each space that lacks files in a backup."""
    lines, copied = [], set(made.copied)
    for space in await registry.spaces():
        saved = made.folder / "spaces" / space.journal.parent.name / JOURNAL
        # Most spaces of a large hub are unchanged. Those that never had to do with files are not worth opening.
        may_lack = space.name in copied or beside(space.journal).exists()
        if may_lack and saved.exists() and (missing := await missing_in_backup(saved)):
            lines.append(f"space {space.name}: {missing}; `calliope hub list {space.name}` shows the devices")
    return lines


@click.command("restore")
@folder_option
@click.argument("backup")
@click.argument("space", required=False)
@click.option("--all", "everything", is_flag=True, help="Restore every space. The folder of the hub may be new.")
@_keys_option
@_without_keys_option
def restore(
    data: str, backup: str, space: str | None, keys: str | None, *, everything: bool, without_keys: bool
) -> None:
    """Restore SPACE from BACKUP, while the other spaces are served.

    The space keeps its present devices, tokens and keys. Its replaced files stay in the folder `replaced` of the hub.
    Devices repeat their later changes, deletions included. If the command is interrupted, run it again.
    """
    if everything == (space is not None):
        raise click.UsageError("Give either SPACE or --all.")
    _check_placing(backup, data)
    if space is None:
        whole = partial(restore_hub, backup=backup, keys=keys, without_keys=without_keys)
        note(f"{counted(len(call_registry(data, whole, create=True, doing='restoring the spaces')), 'space')} restored")
    else:
        one = partial(restore_space, backup=backup, space=space, keys=keys, without_keys=without_keys)
        call_registry(data, one, create=True, doing="restoring the space")
        note(f"space {space} restored")
    echo(_DELETIONS_RETURN)


@click.command("salvage")
@folder_option
@click.argument("old")
@click.option("--backup", metavar="BACKUP", help="The backup that replaces what is damaged or lost in OLD.")
@_keys_option
@_without_keys_option
def salvage(data: str, old: str, backup: str | None, keys: str | None, *, without_keys: bool) -> None:
    """Build a new hub from OLD, the folder of a damaged one.

    The command copies the registry, the journals and the keys that are whole, and takes the others from BACKUP. It
    only reads OLD. The folder of the new hub must be missing or empty. If the command is interrupted, run it again.
    """
    work = partial(salvage_hub, old, data, backup=backup, keys=keys, without_keys=without_keys)
    salvaged = run_to_end(work, "checking and copying the spaces")
    for line in _salvage_report(salvaged, has_backup=backup is not None):
        echo(line)
    if salvaged.failure:
        raise SpaceError(f"the new hub can start, but restore each of these spaces by itself: {salvaged.failure}")


def _salvage_report(salvaged: Salvaged, *, has_backup: bool) -> Iterator[str]:
    if salvaged.has_old_registry:
        yield "the old registry is whole, and was kept"
    elif has_backup:
        yield "the registry comes from the backup: repeat your later changes of spaces, devices and tokens"
    else:
        yield "the registry is new: add all spaces and devices again"
    yield f"{counted(salvaged.whole_count, 'whole journal')} kept"
    for name in salvaged.restored:
        yield f"space {name} comes from the backup"
    for name in salvaged.unsaved:
        yield f'space {name} has a damaged or lost file, and no backup: see "Restore a hub" in the manual'
    for space_id in salvaged.unknown_ids:
        yield f"no space has the id {space_id}: run `calliope hub add-space NAME --id {space_id}` with its former name"
    if salvaged.restored:
        yield _DELETIONS_RETURN


@click.command("move-out")
@folder_option
@click.argument("space")
@click.argument("folder")
@click.option("--to", metavar="HOST:FOLDER", help="The host name and the folder of the only hub that may take it.")
@_archives_option
def move_space_out(data: str, space: str, folder: str, to: str | None, **flags: bool) -> None:
    """Stop serving SPACE, and write it into the new FOLDER, with its secrets and keys."""
    call_registry(data, lambda registry: move_out(registry, space, folder, to=to, **flags), doing="saving the space")
    note(f"run move-in on the other hub. This hub keeps the files of {space} until delete-space")


@click.command("move-in")
@folder_option
@click.argument("folder")
@click.option(
    "--anyway", is_flag=True, help="Take a folder for another hub, or an outdated one. No other hub may take it."
)
def move_space_in(data: str, folder: str, *, anyway: bool) -> None:
    """Serve the space that move-out wrote into FOLDER. Its devices keep their secrets."""
    _check_placing(folder, data)
    space = call_registry(data, partial(move_in, folder=folder, anyway=anyway), create=True, doing="copying the space")
    note(f"space {space} is here. Erasures do not reach {folder} or the earlier hub, so delete both copies")


def _check_placing(source: str, data: str) -> None:
    """Check a restore or a move before it creates the folder of the hub."""
    read_manifest(Path(source))
    with checked_arguments():
        folder = Folder(checked_path("folder", data))
    if not exists(folder.registry):
        if not folder.has_lost_registry():  # opening refuses that
            echo(f"{folder.path} had no hub, so a new one begins there; if you meant another, correct --data", err=True)
    elif hasattr(os, "geteuid") and os.geteuid() != folder.registry.stat().st_uid:
        raise SpaceError(
            "the hub could not read the files of this user, so nothing was changed;"
            f" run the command as the owner of {folder.registry}"
        )


COMMANDS = backup, restore, salvage, move_space_out, move_space_in
