"""`calliope archive` and `calliope delete-stream`: remove old events from a journal."""

import re
from datetime import datetime, timedelta
from typing import Any

import anyio
import click

from calliope.errors import CalliopeError
from calliope.retention import Removed
from replication.commands.journals import (
    archive_option,
    checked_arguments,
    chosen,
    chosen_with,
    existing,
    journal_option,
)
from replication.commands.output import echo, progress

_UNIT_SECONDS = {"s": 1, "h": 3_600, "d": 86_400, "w": 604_800}


@click.command("archive")
@click.argument("named", metavar="[JOURNAL]", required=False)
@journal_option
@click.option("--to", required=True, metavar="ARCHIVE", help="The path or URL of the archive; created if missing.")
@click.option(
    "--older-than", metavar="AGE", help="Only events older than 12h, 30d or 52w, or before a local date: 2030-01-31."
)
@click.option("--stream", "stream_id", metavar="STREAM", help="Only the events of this stream.")
@click.option("--prefix", default="", metavar="PREFIX", help="Only streams whose ids begin with this text.")
@click.option(
    "--tag", "tags", multiple=True, metavar="TAG", help="Only events with this tag; repeat to require several."
)
@click.option("--whole-streams", is_flag=True, help="Move only streams whose events all match, and leave nothing.")
@click.option("--needs-snapshot", is_flag=True, help="Leave streams without a snapshot alone.")
def archive(named: str | None, journal: str | None, to: str, older_than: str | None, **conditions: Any) -> None:
    """Move old events of JOURNAL to an archive, while other programs write.

    Each stream loses its first events, as far as they meet all conditions. It keeps its last event and the events that
    its newest snapshot needs. Events that are stored together, such as those of one `persist`, all stay if one of them
    stays. Programs read the moved events only if they open the journal with its archive.

    Run an interrupted command again, and it continues.
    """
    age = None if older_than is None else _age_in(older_than)
    opened = existing(chosen(named, journal))

    async def run() -> Removed:
        async with opened:
            with checked_arguments():
                progress.show("looking for old events")
                return await opened.archive(to, older_than=age, on_progress=_show, **conditions)

    removed = anyio.run(run)
    echo(_in_words(removed))
    if removed.replicated_streams:
        echo(f"{removed.replicated_streams:,} replicated streams were left alone: only their node can archive them")


@click.command("delete-stream")
@click.argument("names", metavar="[JOURNAL] STREAM", nargs=-1, required=True)
@journal_option
@archive_option
@click.option("--close", is_flag=True, help="Let no aggregate begin again with this id.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
def delete_stream(names: tuple[str, ...], journal: str | None, archive: str | None, *, close: bool, yes: bool) -> None:
    """Delete STREAM and its snapshots permanently; with --archive, its archived events too.

    The stream must be plain. A replicated one is deleted by a program, through a running node that allows deletions.
    """
    url, stream_id = chosen_with("stream", names, journal)
    opened = existing(url, archive=archive)
    if not yes:
        progress.hide()
        click.confirm(f"Delete stream {stream_id!r} permanently?", abort=True)
    progress.show("deleting the stream")

    async def run() -> bool:
        async with opened:
            with checked_arguments():
                return await opened.delete_stream(stream_id, close=close)

    if not anyio.run(run) and not close:
        raise CalliopeError(f"there is no stream {stream_id!r} in the journal")
    echo(f"stream {stream_id!r} deleted{' and closed' if close else ''}")


def _show(removed: Removed) -> None:
    progress.show(_in_words(removed))  # the total is unknown until every stream has been read


def _in_words(removed: Removed) -> str:
    whole = f", in {removed.streams:,} whole streams" if removed.streams else ""
    return f"{removed.events:,} events archived{whole}"


def _age_in(text: str) -> timedelta | datetime:
    try:
        if match := re.fullmatch(r"(\d+)([shdw])", text):
            return timedelta(seconds=int(match[1]) * _UNIT_SECONDS[match[2]])
        return datetime.fromisoformat(text).astimezone()
    except ValueError, OverflowError:
        raise click.UsageError(f"--older-than must be like 90s, 12h, 30d, 52w or 2030-01-31, not {text!r}.") from None
