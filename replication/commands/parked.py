"""`calliope parked`, `retry` and `skip`: list, retry and skip events that could not be handled."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import anyio
import click
import msgspec

from calliope.domain.parked import ParkedEvents
from calliope.domain.reacting.parked import Parked
from calliope.errors import CalliopeError
from calliope.journal import Journal
from replication.commands.journals import chosen, existing, journal_option
from replication.commands.output import Listing, echo, format_option
from replication.complaints import printable

_position = click.IntRange(min=1)
_follower_option = click.option(
    "--of", "follower", metavar="KIND:NAME", help="Only events parked by this one, such as projection:sales."
)
_positions_argument = click.argument("positions", metavar="[JOURNAL] POSITION...", nargs=-1, required=True)


@click.command("parked")
@click.argument("named", metavar="[JOURNAL]", required=False)
@journal_option
@_follower_option
@click.option("--retry", "retried", type=_position, multiple=True, metavar="POSITION", help="Handle this event again.")
@click.option("--skip", "skipped", type=_position, multiple=True, metavar="POSITION", help="Never handle this event.")
@click.option("--traceback", "with_traceback", is_flag=True, help="Show the traceback below each event.")
@format_option
def show_parked(
    named: str | None,
    journal: str | None,
    follower: str | None,
    retried: tuple[int, ...],
    skipped: tuple[int, ...],
    form: str,
    *,
    with_traceback: bool = False,
) -> None:
    """List the parked events of JOURNAL, or retry or skip some of them.

    A projection, process manager or receptor parks an event that it could not handle, and a command that failed
    repeatedly. Each line shows what parked the event, its position, type and stream, and the error.

    A running program acts on --retry and --skip at once. If none is running, the next one does so when it starts.
    """
    if both := set(retried) & set(skipped):
        raise click.UsageError(f"Position {min(both)} cannot be both retried and skipped.")
    opened = existing(chosen(named, journal))
    anyio.run(partial(_run, opened, follower, retried, skipped, form, with_traceback=with_traceback))


@click.command("retry")
@_positions_argument
@journal_option
@_follower_option
def retry(positions: tuple[str, ...], journal: str | None, follower: str | None) -> None:
    """Have the parked event at each POSITION handled again.

    `calliope parked` lists the positions. A running program retries at once; otherwise the next one does so.
    """
    opened, numbers = _journal_and_positions(positions, journal)
    anyio.run(_run, opened, follower, numbers, ())


@click.command("skip")
@_positions_argument
@journal_option
@_follower_option
def skip(positions: tuple[str, ...], journal: str | None, follower: str | None) -> None:
    """Continue without the parked event at each POSITION. This is permanent.

    `calliope parked` lists the positions. The event stays in the journal. The command fails if a worker is trying the
    event again, unless that attempt fails within a few seconds.
    """
    opened, numbers = _journal_and_positions(positions, journal)
    anyio.run(_run, opened, follower, (), numbers)


def _journal_and_positions(names: Sequence[str], option: str | None) -> tuple[Journal, list[int]]:
    """Read the arguments `[JOURNAL] POSITION...`. A number is always a position."""
    named = names[0] if len(names) > 1 and not names[0].strip().isdecimal() else None
    positions = [_position(name) for name in names[named is not None :]]
    return existing(chosen(named, option)), positions


async def _run(
    opened: Journal,
    follower: str | None,
    retried: Sequence[int],
    skipped: Sequence[int],
    form: str = "text",
    *,
    with_traceback: bool = False,
) -> None:
    async with opened as journal:
        events = ParkedEvents(journal)
        parked = [each for each in await events.all() if follower in (None, each.follower)]
        if not retried and not skipped:
            headers = ("follower", "position", "type", "stream", "error")
            listing = Listing("parked event", headers, _cells, _as_json, form)
            listing.show(parked, _traceback if with_traceback else lambda each: ())
            return
        _check(parked, [*retried, *skipped], follower)
        for each in parked:
            if (is_skipped := each.position in skipped) or each.position in retried:
                try:
                    await (events.skip(each) if is_skipped else events.retry(each))
                except ValueError as error:
                    raise CalliopeError(str(error)) from None
                echo(printable(_outcome(each, is_skipped=is_skipped)))


def _outcome(parked: Parked, *, is_skipped: bool) -> str:
    kind, _, name = parked.follower.partition(":")
    if kind == "workflow":
        return f"the workflow {name}:{parked.process_id} will {'end as failed' if is_skipped else 'be retried'}"
    return f"{parked.follower} will {'skip' if is_skipped else 'retry'} the event at position {parked.position}"


def _check(parked: Sequence[Parked], positions: Sequence[int], follower: str | None) -> None:
    missing = sorted(set(positions) - {each.position for each in parked})
    if missing:
        by = f" by {follower}" if follower else ""
        raise CalliopeError(f"no event is parked{by} at position {missing[0]}; nothing was changed")


def _cells(parked: Parked) -> list[str]:
    words = (parked.follower, str(parked.position), parked.event_type, parked.stream_id, parked.error)
    pending = {"skip": "(to end as failed)", "cancel": "(to be cancelled)"}.get(parked.ending, "(to be retried)")
    return [*map(printable, words), *[pending] * (parked.is_retried or bool(parked.ending))]


def _traceback(parked: Parked) -> list[str]:
    return [printable(line) for line in parked.traceback.splitlines()]


def _as_json(parked: Parked) -> str:
    shown = ("follower", "position", "event_type", "stream_id", "error", "attempts", "is_retried", "traceback")
    return _encode({name: getattr(parked, name) for name in shown}).decode()


_encode: Callable[[Any], bytes] = msgspec.json.Encoder().encode
