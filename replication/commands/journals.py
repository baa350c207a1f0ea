"""How commands find and open the journal that the user names."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import anyio
import click
from click.core import ParameterSource

from calliope.errors import JournalFormatError
from calliope.journal import Journal
from calliope.runtime.shown_url import without_password
from calliope.stores.opening import is_on_server, is_there
from replication.commands.output import progress

VARIABLE = "CALLIOPE_JOURNAL"


def journal_option[F: Callable[..., Any]](command: F) -> F:
    """Add the option `--journal` to a command."""
    return click.option(
        "--journal", "-j", envvar=VARIABLE, metavar="JOURNAL", help=f"The journal: a path or URL. [or {VARIABLE}]"
    )(command)


def archive_option[F: Callable[..., Any]](command: F) -> F:
    """Add the option `--archive` to a command."""
    return click.option("--archive", metavar="ARCHIVE", help="The journal's archive, to include its events.")(command)


def skip_removed_option[F: Callable[..., Any]](command: F) -> F:
    """Add the option `--skip-removed` to a command."""
    return click.option("--skip-removed", is_flag=True, help="Leave out events that were archived or deleted.")(command)


def changes_option[F: Callable[..., Any]](command: F) -> F:
    """Add the option `--allow-changes` to a command that serves the web page."""
    return click.option(
        "--allow-changes",
        is_flag=True,
        help="Let users of the web page retry and skip parked events, rebuild views, start jobs, and retry,"
        " cancel and skip workflows.",
    )(command)


def chosen(argument: str | None, option: str | None) -> str:
    """Return the journal that the user named: as an argument, as an option or in the environment."""
    is_typed = click.get_current_context().get_parameter_source("journal") is ParameterSource.COMMANDLINE
    if argument and is_typed and argument != option:
        raise click.UsageError(f"Name one journal, not both {argument} and --journal {option}.")
    journal = argument or option
    if not journal:
        raise click.UsageError(f"No journal given. Name it with --journal or in {VARIABLE}.")
    return journal


def chosen_with(noun: str, names: Sequence[str], option: str | None) -> tuple[str, str]:
    """Return the journal and the other name, from the arguments `[JOURNAL] NAME` and the option."""
    if len(names) > 2:
        raise click.UsageError(f"Name one {noun}, not {len(names) - 1}.")
    if len(names) == 1 and not option:
        raise click.UsageError(
            f"No journal given, or no {noun}. Name both, or name the journal with --journal or in {VARIABLE}."
        )
    return chosen(names[0] if len(names) == 2 else None, option), names[-1]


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
    progress.show("reading the journal")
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
    except (TypeError, ValueError) as error:
        raise click.UsageError(f"{error}.") from error


def check_is_no_file(address: str, advice: str = "Name a journal with --journal") -> None:
    """Raise `ValueError` if an address is a path, or names a SQLite file. Other files may be named after hosts."""
    if address.startswith(("/", "./", "../", "~", "sqlite:/", "file:/")) or is_sqlite_file(address):
        raise ValueError(f"{address!r:.100} is a file, but a network address is expected. {advice}")


def is_sqlite_file(path: str) -> bool:
    """Return whether a path names a SQLite database. This process must not have it open: it would lose its locks."""
    with suppress(OSError, ValueError):
        if Path(path).is_file():
            with Path(path).open("rb") as file:
                return file.read(15) == b"SQLite format 3"
    return False
