"""How commands find and open the journal that the user names."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, TypeVar

import anyio
import click

from calliope.errors import JournalFormatError
from calliope.journal import Journal
from calliope.stores.opening import is_on_server, is_there
from calliope.stores.shown_url import without_password

F = TypeVar("F", bound=Callable[..., Any])

VARIABLE = "CALLIOPE_JOURNAL"


def journal_option(command: F) -> F:
    """Add the option `--journal` to a command."""
    return click.option("--journal", "-j", envvar=VARIABLE, metavar="JOURNAL", help=f"The journal. [or {VARIABLE}]")(
        command
    )


def archive_option(command: F) -> F:
    """Add the option `--archive` to a command."""
    return click.option("--archive", metavar="ARCHIVE", help="The journal's archive, to include its events.")(command)


def skip_removed_option(command: F) -> F:
    """Add the option `--skip-removed` to a command."""
    return click.option("--skip-removed", is_flag=True, help="Leave out events that were archived or deleted.")(command)


def changes_option(command: F) -> F:
    """Add the option `--allow-changes` to a command that serves the web page."""
    return click.option(
        "--allow-changes",
        is_flag=True,
        help="Let users of the web page retry and skip parked events, rebuild views and start jobs.",
    )(command)


def chosen(argument: str | None, option: str | None) -> str:
    """Return the journal that the user named: as an argument, as an option or in the environment."""
    journal = argument or option
    if not journal:
        raise click.UsageError(f"No journal given. Name it as an argument, with --journal or in {VARIABLE}.")
    return journal


def existing(url: str, *, read_only: bool = False, archive: str | None = None, keys: str | None = None) -> Journal:
    """Return a journal that must exist already.

    Args:
        url: the path or URL of the journal.
        read_only: whether the command only reads. Then it creates no files beside a journal that belongs to another
            user.
        archive: the path or URL of its archive, which must exist too.
        keys: the path or URL of its keys of personal data.

    Raises:
        JournalFormatError: the journal does not exist.
        StorageError: its server does not answer.
    """
    with checked_arguments():
        journal = Journal.open(url, read_only=read_only, archive=archive, keys=keys)
        found = anyio.run(is_there, url)
    if not found:
        raise JournalFormatError(f"there is no journal {without_password(url) if is_on_server(url) else url}")
    if archive is not None:
        existing(archive)
    return journal


@contextmanager
def checked_arguments() -> Iterator[None]:
    """Turn an error about an invalid value into a usage error of the command."""
    try:
        yield
    except (TypeError, ValueError, ModuleNotFoundError) as error:  # the last one: an extra is not installed
        raise click.UsageError(f"{error}.") from error
