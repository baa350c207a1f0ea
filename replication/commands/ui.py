"""`calliope ui`: serves the web page of a journal."""

import logging
import signal
import sys
from dataclasses import replace
from typing import Any

import anyio
import click

from calliope.domain import Repository
from calliope.journal import Journal
from replication.commands.credentials import (
    RELOADING,
    access_of,
    access_options,
    function_named,
    log_mistakes,
    read_tokens,
)
from replication.commands.journals import (
    changes_option,
    check_is_no_file,
    checked_arguments,
    chosen,
    existing,
    journal_option,
)
from replication.commands.output import echo, log_to_terminal, note, progress
from replication.commands.own_token import add_own_token, kept_for_owner
from replication.commands.signals import received
from replication.errors import ListenError
from replication.http_api.page.settings import PageSettings
from replication.http_api.server import Access, checked_place, serving_journal

PAGE_ADDRESS = "127.0.0.1:7410"

_log = logging.getLogger("calliope.replication")


@click.command("ui")
@click.argument("named", metavar="[JOURNAL]", required=False)
@journal_option
@click.option("--http", default=PAGE_ADDRESS, show_default=True, metavar="HOST:PORT", help="Where to serve the page.")
@click.option("--http-token-file", metavar="FILE", help="Contains the token that users of the page must enter.")
@access_options
@click.option(
    "--aggregates",
    "functions",
    multiple=True,
    metavar="MODULE:FUNCTION",
    help="A function that takes the Journal and returns a Repository. The page then shows the state of its aggregates"
    " after each event; repeatable.",
)
@click.option(
    "--outbox",
    "outboxes",
    multiple=True,
    metavar="DATABASE",
    help="Show the rows of the outbox in this SQLite file or PostgreSQL URL; repeatable.",
)
@click.option(
    "--outbox-table",
    "tables",
    multiple=True,
    default=["calliope_outbox"],
    show_default=True,
    metavar="NAME",
    help="Its table; repeatable. Each table is read in each DATABASE.",
)
@changes_option
def serve_page(
    named: str | None,
    journal: str | None,
    http: str,
    http_token_file: str | None,
    functions: tuple[str, ...],
    *,
    allow_changes: bool,
    http_rights_file: str | None = None,
    http_origins: tuple[str, ...] = (),
    http_access: str | None = None,
    no_http_token: bool = False,
    outboxes: tuple[str, ...] = (),
    tables: tuple[str, ...] = (),
) -> None:
    """Serve a web page that shows the events of JOURNAL, and what reacts to them, until Ctrl-C.

    Programs can use the journal at the same time. A node serves the same page at /ui, so it needs no second command.

    Without --http-token-file, --http-rights-file or --http-access, the command makes a token at each start. A terminal
    shows the address of the page with that token. Other output, such as a container's log, names the token's file.
    """
    mistakes: list[str] = []
    with checked_arguments():
        for address in (http, *http_origins):
            check_is_no_file(address)
        access = access_of(http_token_file, http_rights_file, http_origins, http_access, mistakes.append)
        own_token = add_own_token(access, http, is_open=no_http_token)
        checked_place(http, access)
        makers = [function_named("--aggregates", function) for function in functions]
    opened = existing(chosen(named, journal), read_only=not allow_changes)
    settings = PageSettings(allow_changes, outboxes=[(database, table) for database in outboxes for table in tables])
    log_to_terminal("WARNING")
    log_mistakes(mistakes)
    files = http_token_file, http_rights_file
    try:
        received_signal = anyio.run(_run, opened, http, access, own_token, makers, settings, files)
    except ListenError as error:
        raise ListenError(error.address, f"{error.reason}; choose another address with --http") from None
    if received_signal == signal.SIGINT:
        raise KeyboardInterrupt
    note("the page is no longer served")


async def _run(
    opened: Journal,
    http: str,
    access: Access,
    own_token: str | None,
    makers: list[Any],
    settings: PageSettings,
    files: tuple[str | None, str | None],
) -> signal.Signals:
    # Without a file of rights, SIGHUP ends the command, as when its terminal closes.
    with received(signal.SIGTERM, signal.SIGINT, *(() if files[1] is None else RELOADING)) as signals:
        async with opened as journal:
            settings = replace(settings, aggregates=[_repository(make, journal) for make in makers])
            async with serving_journal(journal, http, access, page=settings) as url:
                with kept_for_owner(own_token, url) as lines:
                    echo(lines[0] if lines else f"The page is at {url}/ui")
                    sys.stdout.flush()
                    progress.hide()
                    while (number := await signals.receive()) in RELOADING:
                        _reload(access, files)
                    return number


def _reload(access: Access, files: tuple[str | None, str | None]) -> None:
    try:
        access.replace(*read_tokens(*files))
    except (ValueError, OSError) as error:
        _log.error("the tokens were not replaced, and the earlier ones stay valid: %s", error)


def _repository(make: Any, journal: Journal) -> Repository[Any, Any, Any]:
    made = make(journal)
    if not isinstance(made, Repository):
        raise click.UsageError(f"{make.__name__} must return a Repository, not {made!r:.100}.")
    return made
