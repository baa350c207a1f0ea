"""`calliope copy`: copies a whole journal into another one, on any store."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import anyio
import click

from calliope.copying import CopyDiffersError, CopyProgress, CopySummary, copy_journal
from calliope.errors import CalliopeError
from calliope.journal import Journal
from calliope.runtime.shown_url import without_password
from calliope.stores.opening import path_of
from replication.commands.journals import archive_option, checked_arguments, chosen_with, existing, journal_option
from replication.commands.output import echo, progress

STAGES = {
    "looking": "looking for the place to continue",
    "events": "copying events",
    "snapshots": "copying snapshots",
    "comparing": "comparing",
}


@click.command("copy")
@click.argument("source", metavar="[FROM]")
@click.argument("target", metavar="TO", required=False)
@journal_option
@click.option("--plain-only", is_flag=True, help="Ignore replicated streams and keys in both journals.")
@click.option("--renumber", is_flag=True, help="Give TO its own positions: followers start again.")
@click.option("--verify/--no-verify", default=True, help="Compare both journals at the end.  [default: verify]")
@archive_option
def copy(
    source: str,
    target: str | None,
    journal: str | None,
    archive: str | None,
    *,
    plain_only: bool,
    renumber: bool,
    verify: bool,
) -> None:
    """Copy the journal FROM into the journal TO. Both are paths, or URLs of any store.

    Every event is copied completely: stream, sequence number, id, type, schema version, time, tags, metadata and the
    bytes of its payload. Events keep their order across streams. Snapshots are copied too. The classes of the events
    are not needed.

    TO takes the id and the positions of FROM, so offsets, skipped events, views and the archive stay valid. NATS can
    have only positions that were given on NATS. If positions must change and something refers to them, the copy is
    refused unless you pass --renumber.

    TO is created if it does not exist. Otherwise it must contain the beginning of FROM and nothing else. So run an
    interrupted copy again, and it continues. Events that are persisted in FROM during a copy are copied by the next
    run. No other program may write to TO.

    At the end both journals are read and compared. Differences are listed, and the exit code is 1.

    If FROM is damaged and TO is its restored backup, pass --no-verify. The copy adds the events since the backup, and
    says which older ones it could not compare.

    The journal of a replica is refused. Instead, start a node with its own replica id on TO, which then receives the
    replicated streams and keys. Afterwards --plain-only copies the other streams.
    """
    if target is None and not journal:
        raise click.UsageError("Missing argument 'TO'.")
    source, target = chosen_with("target", [source] if target is None else [source, target], journal)
    with checked_arguments():
        opened = existing(source, read_only=True, archive=archive), Journal.open(target)
    create = partial(_create_like, source, target)
    try:
        summary = anyio.run(partial(_copy, *opened, create, plain_only=plain_only, renumber=renumber, verify=verify))
    except CopyDiffersError as error:
        for difference in error.differences:
            echo(difference)
        count = len(error.differences)
        raise CalliopeError(f"{shown(target)} is not a copy of {shown(source)}: {count:,} differences") from error
    echo(_described(summary, shown(target)))


def _create_like(source: str, target: str) -> None:
    """Create the file of a copy with no wider rights than the source has, and none for other users."""
    if (original := path_of(source)) and (path := path_of(target)) and path.parent.is_dir():
        with suppress(FileExistsError):
            path.touch(original.stat().st_mode & 0o660 | 0o600, exist_ok=False)


async def _copy(source: Journal, target: Journal, create: Callable[[], None], **options: bool) -> CopySummary:
    async with source:  # a source that cannot be read creates no target
        create()
        async with target:
            return await copy_journal(source, target, on_progress=show_progress, **options)


def _described(summary: CopySummary, target: str) -> str:
    added = f"{summary.added:,} events and {summary.snapshots:,} snapshots copied"
    held = f", {summary.known:,} events were there already" if summary.known else ""
    lines = [f"{target}: {added}{held}"]
    if summary.snapshots_left_out:
        lines.append(
            f"{summary.snapshots_left_out:,} snapshots were left out: they are damaged, or may contain positions"
        )
    if summary.events and not summary.same_positions:
        lines.append("its positions differ: programs that store positions outside of the journal must start again")
    if summary.checksum is not None:
        lines.append(f"compared: {summary.events:,} events in both, checksum {summary.checksum}")
    return "\n".join(lines)


def shown(url: str) -> str:
    """Return a path or URL without its password."""
    return without_password(url) if "://" in url else url


def show_progress(now: CopyProgress) -> None:
    """Show the progress of a copy on a terminal."""
    progress.show(STAGES[now.stage], now.done, now.total)
