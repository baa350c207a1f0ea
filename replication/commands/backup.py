"""`calliope backup` and `calliope restore`: save a running journal with its archive, and bring both back."""

from functools import partial
from pathlib import Path

import anyio
import click

from calliope.copying import Manifest, back_up, restore
from calliope.copying.manifest import JOURNAL
from replication.commands.copy import show_progress, shown
from replication.commands.journals import (
    archive_option,
    checked_arguments,
    chosen,
    chosen_with,
    existing,
    journal_option,
)
from replication.commands.output import counted, echo, progress
from replication.commands.output.missing_files import missing_in_backup


@click.command("backup")
@click.argument("names", metavar="[JOURNAL] FOLDER", nargs=-1, required=True)
@journal_option
@archive_option
@click.option("--files", metavar="FOLDER", help="The folder that the node got as files=, if it has another path here.")
@click.option("--ignore-missing-archives", is_flag=True, help="Accept that archived events are not in the backup.")
def make_backup(
    names: tuple[str, ...],
    journal: str | None,
    archive: str | None,
    files: str | None,
    *,
    ignore_missing_archives: bool,
) -> None:
    """Save JOURNAL and its archive in the new FOLDER, while other programs write and archive.

    The backup shows one moment, and has the files of records. Every event and file is checked. FOLDER appears only when
    it is complete, and only you may read it. Keys of personal data and the mark file of a node are never part of it.
    The command says how many referenced files it lacks, because the node lacks them too.
    """
    journal, folder = chosen_with("folder", names, journal)
    existing(journal, read_only=True, archive=archive)
    progress.show("saving the journal")
    with checked_arguments():
        save = partial(back_up, journal, folder, archive=archive, ignore_missing_archives=ignore_missing_archives)
        manifest = anyio.run(partial(save, files=files, on_progress=show_progress))
    missing = anyio.run(missing_in_backup, Path(folder, JOURNAL))
    echo(f"{folder}: saved {_described(manifest)}{missing and f'; {missing}'}")


@click.command("restore")
@click.argument("folder")
@click.argument("named", metavar="[JOURNAL]", required=False)
@journal_option
@click.option("--archive", metavar="ARCHIVE", help="The new place of the archive, if the backup has one.")
@click.option("--files", metavar="FOLDER", help="The folder for the files of records, if the node gets one as files=.")
def restore_backup(folder: str, named: str | None, journal: str | None, archive: str | None, files: str | None) -> None:
    """Restore the backup in FOLDER as JOURNAL: a path that does not exist, or a missing or empty journal on a server.

    The journal has its id and its positions again, so offsets, skipped events and the archive stay valid. Nothing is
    replaced: move away what is left of the lost journal first. Run an interrupted restore again, and it continues.
    """
    journal = chosen(named, journal)
    progress.show("restoring the journal")
    with checked_arguments():
        manifest = anyio.run(partial(restore, folder, journal, archive=archive, files=files, on_progress=show_progress))
    echo(f"{shown(journal)}: restored {_described(manifest)}")


def _described(manifest: Manifest) -> str:
    journal = f"journal {manifest.journal.id} up to position {manifest.journal.position:,}"
    if manifest.file_count:
        journal += f", and {counted(manifest.file_count, 'file')}"
    return journal if manifest.archive is None else f"{journal}, with its archive"
