"""`calliope backup` and `calliope restore`: save a running journal with its archive, and bring both back."""

from functools import partial

import anyio
import click

from calliope.copying import Manifest, back_up, restore
from replication.commands.copy import progress_bar, shown
from replication.commands.journals import archive_option, checked_arguments


@click.command("backup")
@click.argument("journal")
@click.argument("folder")
@archive_option
@click.option("--ignore-missing-archives", is_flag=True, help="Accept that archived events are not in the backup.")
def make_backup(journal: str, folder: str, archive: str | None, *, ignore_missing_archives: bool) -> None:
    """Save JOURNAL and its archive in the new FOLDER, while other programs write and archive.

    The backup shows one moment, and every event in it is checked. FOLDER appears only when it is complete, and only you
    may read it. Keys of personal data and the mark file of a node are never part of a backup.
    """
    with checked_arguments(), progress_bar() as show:
        save = partial(back_up, journal, folder, archive=archive, ignore_missing_archives=ignore_missing_archives)
        manifest = anyio.run(partial(save, on_progress=show))
    click.echo(f"{folder}: saved {_described(manifest)}")


@click.command("restore")
@click.argument("folder")
@click.argument("journal")
@click.option("--archive", metavar="ARCHIVE", help="The new place of the archive, if the backup has one.")
def restore_backup(folder: str, journal: str, archive: str | None) -> None:
    """Restore the backup in FOLDER as JOURNAL: a path that does not exist, or a missing or empty journal on a server.

    The journal has its id and its positions again, so offsets, skipped events and the archive stay valid. Nothing is
    replaced: move away what is left of the lost journal first. Run an interrupted restore again, and it continues.
    """
    with checked_arguments(), progress_bar() as show:
        manifest = anyio.run(partial(restore, folder, journal, archive=archive, on_progress=show))
    click.echo(f"{shown(journal)}: restored {_described(manifest)}")


def _described(manifest: Manifest) -> str:
    journal = f"journal {manifest.journal.id} up to position {manifest.journal.position:,}"
    return journal if manifest.archive is None else f"{journal}, with its archive"
