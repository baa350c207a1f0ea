"""`/ui/data/…`: streams and events for the web page."""

from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

import msgspec
from aiohttp import web

from calliope import Journal, RecordedEvent, Source, UntypedEvent
from calliope.events.bookmark import Bookmark
from calliope.inspection.activity import activity_of
from calliope.inspection.application_streams import application_streams
from calliope.inspection.concurrency import outside_of, writer_of
from calliope.inspection.newest import newest_of_stream, newest_records
from calliope.inspection.related import NEAR_EVENTS, neighbours_of, record_at, related_records
from calliope.inspection.search import Widened, begins_a_stream, streams_containing, widened
from calliope.stores.protocol import StreamSummary
from calliope.streams.selecting import selection_of
from replication.http_api.access import PAGE
from replication.http_api.answers import RefusedRequestError, answer, refusing
from replication.http_api.feeds import feed, resumed_after
from replication.http_api.page.settings import JOURNAL, SETTINGS
from replication.http_api.page.states import states_around
from replication.http_api.pages import page
from replication.http_api.parameters import check_parameters, number_in, text_in
from replication.http_api.records import record_as_json
from replication.http_api.rights import READ_ALL, READ_NAME, READ_PREFIX, RIGHTS, needs, prefix_in
from replication.http_api.route_declarations import AFTER, FEED, takes

EVENTS = 50
STREAMS = 200

SEARCH = ("prefix", "type", "tag", "since", "until", "before", "own", "widen", "stream")
"""The parameters of a search for events. With `widen`, `stream`, `type` and `tag` may be parts of names."""

HIDE_OWN = "hide_own"
"""The parameter that leaves out the streams that Calliope writes for itself."""

routes = web.RouteTableDef()


@routes.get(f"{PAGE}/data/activity")
@needs(READ_ALL)
async def show_activity(request: web.Request) -> web.Response:
    """Count the newest events by time and by type."""
    return answer(msgspec.to_builtins(await activity_of(request.app[JOURNAL], hides_own=HIDE_OWN in request.query)))


@routes.get(f"{PAGE}/data/streams")
@needs(READ_PREFIX)
async def show_streams(request: web.Request) -> web.Response:
    """List streams in the order of their ids. `stream` is the beginning of their ids, or else a part of them."""
    check_parameters(request, "prefix", "stream", "after", HIDE_OWN)
    journal, within, text = request.app[JOURNAL], prefix_in(request), text_in(request, "stream")
    streams = application_streams if HIDE_OWN in request.query else Journal.streams
    with refusing():
        is_widened = bool(text) and not await begins_a_stream(journal, text, within)
        source = streams(journal, within if is_widened else max(text, within, key=len), text_in(request, "after"))
    if not is_widened:
        return answer(await page("streams", source, STREAMS, _stream_as_json, lambda each: each.stream_id))
    found, last = await streams_containing(source, text, limit=STREAMS)
    return answer({"streams": [_stream_as_json(each) for each in found], "next": last, "is_widened": True})


@routes.get(f"{PAGE}/data/events")
@needs(READ_PREFIX)
async def show_events(request: web.Request) -> web.Response:
    """List events, the newest first. `next` is the position before which to continue, or null at the end."""
    check_parameters(request, *SEARCH, repeatable=("type", "tag"))
    journal, query = request.app[JOURNAL], request.query
    before = number_in(request, "before", 0) or None
    since, until = _time(request, "since"), _time(request, "until")
    with refusing():
        selection = selection_of(query.getall("tag", []), query.getall("type", []), prefix_in(request), since, until)
        texts = Widened()
        if "widen" in query:
            selection, texts = await widened(journal, selection, text_in(request, "stream"))
    widened_names = [name for name, text in asdict(texts).items() if text]
    shows_own = (
        "own" in query
        or selection.prefix.startswith("calliope:")
        or any(name.startswith("calliope.") for name in selection.types)
    )
    found = await newest_records(
        journal,
        selection,
        limit=EVENTS,
        before=before,
        hides_own=not shows_own,
        matches=texts.matches if widened_names else None,
    )
    return answer(
        {
            "events": [record_as_json(record) for record in found.records],
            "next": found.searched + 1 if found.searched else None,
            "widened": widened_names,
        }
    )


@routes.get(f"{PAGE}/data/stream")
@needs(READ_NAME._replace(parameter="id"))
async def show_stream(request: web.Request) -> web.Response:
    """List the events of a stream, the newest first. `next` is the sequence number to continue before, or null."""
    check_parameters(request, "id", "before")
    before = number_in(request, "before", 0) or None
    journal = request.app[JOURNAL]
    found = await newest_of_stream(journal, request.query.get("id", ""), limit=EVENTS, before=before)
    is_complete = len(found) < EVENTS or found[-1].sequence_number == 1
    return answer(
        {
            "events": [record_as_json(record) | {"writer": writer_of(record)} for record in found],
            "outside": (await outside_of(journal, found))._asdict() if found and writer_of(found[0]) else None,
            "next": None if is_complete else found[-1].sequence_number,
        }
    )


@routes.get(f"{PAGE}/data/events/{{position}}")
@needs(READ_PREFIX)
async def show_event(request: web.Request) -> web.Response:
    """Show an event with its neighbours, its cause, its effects, and the state of its aggregate before and after it."""
    position = request.match_info["position"]
    journal = request.app[JOURNAL]
    record = await record_at(journal, int(position)) if position.isdecimal() and len(position) < 19 else None
    rights = request[RIGHTS]
    if record is None or not rights.covers(record.stream_id):
        raise RefusedRequestError(404, f"there is no event at position {position!r:.100}")
    related = await related_records(journal, record)
    neighbours = await neighbours_of(journal, record, rights.prefix, hides_own=HIDE_OWN in request.query)
    cause = related.cause if related.cause is not None and rights.covers(related.cause.stream_id) else None
    return answer(
        {
            "event": record_as_json(record),
            "cause": None if cause is None else record_as_json(cause),
            "effects": [record_as_json(effect) for effect in related.effects if rights.covers(effect.stream_id)],
            "searched": None if related.is_complete else NEAR_EVENTS,
            "neighbours": neighbours._asdict(),
            "states": await states_around(journal, request.app[SETTINGS].aggregates, record),
        }
    )


@routes.get(f"{PAGE}/data/feed")
@needs(READ_PREFIX)
@takes(AFTER, answers=FEED)
async def follow(request: web.Request) -> web.StreamResponse:
    """Send the position, stream and type of each new event, until the page is closed."""
    after = resumed_after(request, Bookmark(number_in(request, "after", 0))).number
    source: Source[RecordedEvent[UntypedEvent]] = request.app[JOURNAL].live_records(
        after, prefix=prefix_in(request), event_type=UntypedEvent, skip_removed=True
    )
    return await feed(request, source.map(_announced))


def _stream_as_json(stream: StreamSummary) -> dict[str, Any]:
    return {"stream_id": stream.stream_id, "kind": stream.kind, "events": stream.sequence_number}


def _announced(record: RecordedEvent[UntypedEvent]) -> tuple[Bookmark, dict[str, Any]]:
    return Bookmark(record.position), {"position": record.position, "stream_id": record.stream_id, "type": record.type}


def _time(request: web.Request, name: str) -> datetime | None:
    text = request.query.get(name)
    if not text:
        return None
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        raise RefusedRequestError(400, f"{name} must be a date and time in ISO 8601, not {text!r:.100}") from None
    return time if time.tzinfo else time.replace(tzinfo=UTC)
