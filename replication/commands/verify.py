"""`calliope verify`: checks whether a journal is intact."""

import os
import sys
from pathlib import Path

import anyio
import click

from calliope.copying import CopyRefusedError
from calliope.copying.manifest import ARCHIVE, JOURNAL, MANIFEST, read_manifest
from calliope.copying.record_files import folders_of
from calliope.errors import JournalBusyError
from calliope.journal import Journal
from calliope.runtime.shown_url import without_password
from calliope.stores.opening import is_on_server, path_of
from calliope.stores.replica.record_files import files_in, is_whole, noted_folder
from calliope.verification import Damage, Verification, verify_journal
from replication.commands.journals import checked_arguments, chosen, journal_option
from replication.commands.output import counted, echo, progress
from replication.commands.output.key_notes import described
from replication.commands.output.missing_files import described_missing
from replication.records.inspection.counts import count_keys
from replication.records.inspection.missing_files import count_missing_files

SHOWN_MAX = 100
"""How many damaged places to list."""


@click.command("verify")
@click.argument("file", metavar="[JOURNAL]", required=False)
@journal_option
def verify(file: str | None, journal: str | None) -> None:
    """Read JOURNAL completely, and report whether it is whole. JOURNAL can also be the folder of a backup.

    This reads every page, including free ones, the write-ahead log, every event and every index, and decodes every CRDT
    key and record. It checks the files of records that are on this node, and counts the missing ones, which are no
    damage. It changes nothing, and other programs can write meanwhile. The exit code is 0 if the journal is whole, 1 if
    it is damaged (with a list of what and where), and 2 if the file is not a journal.

    It does not have your classes, so it cannot tell whether a record fits its class, or decode a CRDT of your own.
    """
    file = chosen(file, journal)
    if is_on_server(file):
        raise click.UsageError(
            f"{without_password(file)} is on a server. JOURNAL must be the path of a journal in SQLite. Every read from"
            " a server is checked, and `calliope copy` reads and compares a whole journal."
        )
    with checked_arguments():
        path = path_of(file)
    path = path if path and file.startswith("sqlite:") else Path(file)
    is_whole = _verify_backup(path) if os.path.isfile(path / MANIFEST) else _verify_file(path, file)
    sys.exit(0 if is_whole else 1)


def _verify_backup(folder: Path) -> bool:
    """Report on the journal and the archive of a backup, and return whether both are whole."""
    is_whole = True
    for name in (JOURNAL, ARCHIVE) if read_manifest(folder).archive else (JOURNAL,):
        if (path := folder / name).exists():
            is_whole &= _verify_file(path, str(path))
        else:
            echo(f"{path} is missing")
            is_whole = False
    return is_whole


def _verify_file(path: Path, shown: str) -> bool:
    """Report on one journal, and return whether it is whole."""
    progress.show("checking every page, record and index")
    verification = verify_journal(path)
    keys = ""
    if verification.is_whole and verification.has_keys:
        progress.show("decoding every key and record")
        keys = anyio.run(_check_keys, verification)
    for damage in verification.damages[:SHOWN_MAX]:
        echo(damage)
    if len(verification.damages) > SHOWN_MAX:
        echo(f"… and {len(verification.damages) - SHOWN_MAX:,} more")
    echo(f"{shown} is {_described(verification)}{keys if verification.is_whole else ''}")
    return verification.is_whole


async def _check_keys(verification: Verification) -> str:
    """Decode the keys of a file whose checksums are right, add damaged ones to its verification, and describe them."""
    try:
        async with Journal.open(verification.path, read_only=True) as journal:
            counts = await count_keys(journal, decodes_all=True)
            folders = _folders_of_files(verification, await noted_folder(journal.store))
            missing = described_missing(await count_missing_files(journal, folders))
    except JournalBusyError as error:
        return f"; its keys have the right checksums, but were not decoded: {error}"
    verification.damages += [Damage(f"key {key!r}", reason) for key, reason in counts.damaged.items()]
    files = _check_files(verification, folders) + (missing and f"; {missing}")
    if not counts:
        return files
    rest = f" but {counts.unreadable:,}, whose type or changes this command does not know" if counts.unreadable else ""
    return f"; {described(counts)}, all decoded{rest}{files}"


def _folders_of_files(verification: Verification, noted: Path | None) -> list[Path]:
    """Return the folders with the files of records. If one is lost, add that to the verification."""
    path = Path(verification.path)
    try:
        if path.name == JOURNAL and path.with_name(MANIFEST).exists():
            read_manifest(path.parent)  # it counts the files
            noted = None  # that is the folder of the original
        return folders_of(path, noted, "run the command where the node runs")
    except CopyRefusedError as error:
        verification.damages.append(Damage("files", str(error)))
        return []


def _check_files(verification: Verification, folders: list[Path]) -> str:
    """Add the damaged files of records to a verification, and describe the files."""
    files = [file for folder in folders for file in files_in(folder)]
    damaged = [file for file in files if not is_whole(file, file.name) and file.exists()]
    verification.damages += [Damage(str(file), "it does not match its checksum") for file in damaged]
    return f"; {counted(len(files), 'file')}" if files else ""


def _described(found: Verification) -> str:
    if not found.is_whole:
        return f"damaged in {len(found.damages):,} places"
    events = f"{found.event_count:,} events in {found.stream_count:,} streams"
    return f"whole: {events}, {found.snapshot_count:,} snapshots, {found.page_count:,} pages"
