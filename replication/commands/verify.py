"""`calliope verify`: checks whether a journal is intact."""

import sys
from pathlib import Path

import click

from calliope.stores.opening import is_on_server
from calliope.stores.shown_url import without_password
from calliope.verification import Verification, verify_journal
from replication.commands.journals import VARIABLE
from replication.commands.output import echo

SHOWN_MAX = 100
"""How many damaged places to list."""


@click.command("verify")
@click.argument("file", required=True, envvar=VARIABLE)
def verify(file: str) -> None:
    """Read the journal in FILE completely, and report whether it is whole.

    This reads every page, including free ones, the write-ahead log, every record and every index. It changes nothing,
    and other programs can write meanwhile. The exit code is 0 if the journal is whole, 1 if it is damaged (with a list
    of what and where), and 2 if FILE is not a journal.
    """
    if is_on_server(file):
        raise click.UsageError(
            f"{without_password(file)} is on a server. FILE must be the path of a journal in SQLite. Every read from"
            " a server is checked, and `calliope copy` reads and compares a whole journal."
        )
    verification = verify_journal(Path(file))
    for damage in verification.damages[:SHOWN_MAX]:
        echo(damage)
    if len(verification.damages) > SHOWN_MAX:
        echo(f"… and {len(verification.damages) - SHOWN_MAX:,} more")
    echo(f"{file} is {_described(verification)}")
    sys.exit(0 if verification.is_whole else 1)


def _described(found: Verification) -> str:
    if not found.is_whole:
        return f"damaged in {len(found.damages):,} places"
    events = f"{found.event_count:,} events in {found.stream_count:,} streams"
    return f"whole: {events}, {found.snapshot_count:,} snapshots, {found.page_count:,} pages"
