"""`calliope rebuild`: asks the program that runs a projection to rebuild its view."""

from functools import partial

import anyio
import click

from calliope.domain.projections.rebuilds.requests import RebuildRequests
from calliope.errors import CalliopeError
from calliope.inspection.followers import request_rebuild
from calliope.journal import Journal
from replication.commands.journals import chosen_with, existing, journal_option
from replication.commands.output import echo, progress
from replication.complaints import printable


@click.command("rebuild")
@click.argument("projection", metavar="[JOURNAL] PROJECTION", nargs=-1, required=True)
@journal_option
@click.option("--wait", is_flag=True, help="Wait until the rebuild has ended, and fail if it has failed.")
def rebuild(projection: tuple[str, ...], journal: str | None, *, wait: bool) -> None:
    """Have the view of PROJECTION built again from its first event.

    The program that runs the projection does this at once, or when it starts next. The old view serves until the new
    one is complete. `calliope lag` lists the projections, and shows a rebuild that waits or has failed.
    """
    url, name = chosen_with("projection", projection, journal)
    anyio.run(partial(_run, existing(url), name.removeprefix("projection:"), wait=wait))


async def _run(opened: Journal, name: str, *, wait: bool) -> None:
    async with opened as journal:
        try:
            request = await request_rebuild(journal, name)
        except LookupError as error:
            raise CalliopeError(str(error)) from None
        echo(f"projection:{printable(name)} will rebuild its view")
        if wait:
            progress.show("waiting for the program that runs the projection to rebuild it")
            requests = RebuildRequests(journal, name)
            await requests.wait_for_answer(request)
            if requests.error:
                raise CalliopeError(f"the rebuild failed, and the old view stays: {printable(requests.error)}")
            echo("the new view is in use")
