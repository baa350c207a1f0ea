"""`calliope ui`: serves the web page of a journal."""

import signal
import sys
from importlib import import_module
from typing import Any

import anyio
import click

from calliope.domain import Repository
from calliope.journal import Journal
from replication.commands.credentials import contents
from replication.commands.journals import changes_option, checked_arguments, chosen, existing, journal_option
from replication.commands.output import echo, log_to_terminal
from replication.commands.signals import received
from replication.errors import ListenError
from replication.http_api.page.settings import PageSettings
from replication.http_api.server import checked_place, serving_journal

PAGE_ADDRESS = "127.0.0.1:7410"


@click.command("ui")
@click.argument("named", metavar="[JOURNAL]", required=False)
@journal_option
@click.option("--http", default=PAGE_ADDRESS, show_default=True, metavar="HOST:PORT", help="Where to serve the page.")
@click.option("--http-token-file", metavar="FILE", help="Contains the token that users of the page must enter.")
@click.option(
    "--aggregates",
    "functions",
    multiple=True,
    metavar="MODULE:FUNCTION",
    help="A function that takes the Journal and returns a Repository. The page then shows the state of its aggregates"
    " after each event; repeatable.",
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
) -> None:
    """Serve a web page that shows the events of JOURNAL, and what reacts to them, until Ctrl-C.

    Programs can use the journal at the same time. A node serves the same page at /ui, so it needs no second command.
    """
    with checked_arguments():
        token = b"" if http_token_file is None else contents(http_token_file)
        checked_place(http, token)
        makers = [_found(function) for function in functions]
    opened = existing(chosen(named, journal), read_only=not allow_changes)
    log_to_terminal("WARNING")
    try:
        received_signal = anyio.run(_run, opened, http, token, makers, allow_changes)
    except ListenError as error:
        raise ListenError(error.address, f"{error.reason}; choose another address with --http") from None
    if received_signal == signal.SIGINT:
        raise KeyboardInterrupt


async def _run(opened: Journal, http: str, token: bytes, makers: list[Any], changes: bool) -> signal.Signals:  # noqa: FBT001
    with received(signal.SIGTERM, signal.SIGINT) as signals:
        async with opened as journal:
            settings = PageSettings(changes, [_repository(make, journal) for make in makers])
            async with serving_journal(journal, http, token, page=settings) as url:
                echo(f"The page is at {url}/ui")
                sys.stdout.flush()
                return await signals.receive()


def _found(name: str) -> Any:
    """Return the function that an argument names.

    Raises:
        ValueError: there is no such function.
    """
    module, _, function = name.partition(":")
    if "" not in sys.path:
        sys.path.insert(0, "")  # the user's modules are where the command runs, as with `python -m`
    try:
        found = getattr(import_module(module), function)
    except (ImportError, AttributeError, ValueError) as error:
        raise ValueError(f"--aggregates must be MODULE:FUNCTION, as {name!r} is not: {error}") from error
    if not callable(found):
        raise TypeError(f"--aggregates must name a function, not {found!r:.100}")
    return found


def _repository(make: Any, journal: Journal) -> Repository[Any, Any, Any]:
    made = make(journal)
    if not isinstance(made, Repository):
        raise click.UsageError(f"{make.__name__} must return a Repository, not {made!r:.100}.")
    return made
