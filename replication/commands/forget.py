"""`calliope forget`: erases people, and shows what remains of them until nothing does."""

from collections.abc import Sequence
from contextlib import aclosing
from functools import partial

import anyio
import click

from calliope.errors import CalliopeError, KeyStoreError
from calliope.inspection import Remains, give_up_keys, give_up_view, lost_keys
from calliope.inspection.doubts import NOT_CHECKED
from calliope.inspection.erasures import unfinished_views
from calliope.inspection.remains import changing_remains
from calliope.journal import Journal
from calliope.stores.opening import is_on_server, is_there
from replication.commands.journals import archive_option, checked_arguments, chosen, existing, journal_option
from replication.commands.output import counted, echo, note, progress
from replication.complaints import printable


@click.command("forget")
@click.argument("subjects", metavar="[PERSON]...", nargs=-1)
@journal_option
@click.option(
    "--keys",
    envvar="CALLIOPE_KEYS",
    required=True,
    metavar="FILE",
    help="The journal's keys of personal data: a file, or a postgresql:// URL. [or CALLIOPE_KEYS]",
)
@archive_option
@click.option("--check", is_flag=True, help="Forget no person: only show what remains.")
@click.option(
    "--wait",
    "seconds",
    type=click.FloatRange(min=0),
    metavar="SECONDS",
    help="How long to wait until nothing remains. [default: 60, with --check 0]",
)
@click.option("--lost-keys", "lists", is_flag=True, help="List the keys that events need and the key store lacks.")
@click.option("--give-up-key", "key_ids", multiple=True, metavar="ID", help="Treat a lost key as destroyed, for ever.")
@click.option("--give-up-view", "views", multiple=True, metavar="NAME", help="Stop waiting for a deleted view.")
def forget(
    subjects: Sequence[str],
    journal: str | None,
    keys: str,
    archive: str | None,
    seconds: float | None,
    key_ids: Sequence[str],
    views: Sequence[str],
    *,
    check: bool,
    lists: bool,
) -> None:
    """Erase the personal data of each PERSON for ever, and wait until nothing remains.

    PERSON is the id that the marked events contain. The command destroys the keys. The programs that run the
    projections erase the views, and the nodes tell the other replicas. The exit code is 1 if something remains; the
    erasure then continues without the command. If several journals share the keys, run it for each of them.
    """
    if not (subjects or lists or key_ids or views):
        raise click.UsageError("Name a PERSON, or use --lost-keys, --give-up-key or --give-up-view.")
    if "" in subjects:
        raise click.UsageError("PERSON must be the id of a person, not ''.")
    if check and (key_ids or views):
        raise click.UsageError("--check cannot be combined with --give-up-key or --give-up-view.")
    if seconds is None:
        seconds = 0 if check else 60
    if not seconds >= 0:
        raise click.UsageError(f"--wait must be a number of seconds, not {seconds}.")
    opened = existing(chosen(None, journal), archive=archive, keys=keys)
    with checked_arguments():
        if not is_on_server(keys) and not anyio.run(is_there, keys):  # opening would create an empty one
            raise KeyStoreError(f"there is no key store {keys}; nothing was changed")
    anyio.run(partial(_run, opened, subjects, key_ids, views, seconds, check=check, lists=lists))


async def _run(
    opened: Journal,
    subjects: Sequence[str],
    key_ids: Sequence[str],
    views: Sequence[str],
    seconds: float,
    *,
    check: bool,
    lists: bool,
) -> None:
    async with opened as journal:
        await _give_up(journal, key_ids, views)
        if lists:
            progress.show("looking for lost keys")
            for key_id in (lost := await lost_keys(journal)):
                echo(key_id)
            note(counted(len(lost), "lost key"))
        if subjects and not check:
            progress.show("destroying the keys")
            count = await journal.forget(*subjects)
            echo(f"{count} of {len(set(subjects))} had personal data; their keys are destroyed")
        if subjects:
            await _show_until_done(journal, subjects, seconds)


async def _give_up(journal: Journal, key_ids: Sequence[str], views: Sequence[str]) -> None:
    try:
        if key_ids:
            echo(f"lost keys given up: {await give_up_keys(journal, *key_ids)}")
        for name in views:
            await give_up_view(journal, name.removeprefix("projection:"))
            if name.removeprefix("projection:") in [each.name for each in await unfinished_views(journal)]:
                echo(f"erasures still wait for another place of the view {printable(name)}")
            else:
                echo(f"erasures no longer wait for the view {printable(name)}")
    except (LookupError, ValueError) as error:
        raise click.UsageError(f"{error}.") from None


async def _show_until_done(journal: Journal, subjects: Sequence[str], seconds: float) -> None:
    remains, shown = Remains(), list[str]()
    progress.show("looking for personal data that remain")
    async with aclosing(changing_remains(journal, subjects, seconds)) as answers:
        async for remains in answers:
            for line in remains.lines():
                if line not in shown:
                    echo(f"remains: {printable(line)}")
            shown = remains.lines()
            progress.show("waiting until nothing remains")
    for replica_id in remains.removed_replicas:
        advice = "run this command on its journal too; delete its keys and views only if nothing in them is needed"
        echo(f"replica {printable(replica_id)} was removed before it confirmed: {advice}")
    for doubt in remains.doubts:
        echo(f"in doubt: {printable(doubt)}")
    if remains:
        raise CalliopeError(f"personal data remain: {printable(str(remains))}")
    echo(NOT_CHECKED)
    echo(f"nothing {'is known to remain' if remains.doubts else 'remains'} in this journal, its views and its replicas")
