"""Searches for what a person types: often only a part of a name, such as the UUID of `order-<uuid>`.

The indexes of a store find the beginning of a stream id, a whole type and a whole tag. A text that they find is
searched for in that way. Any other text is *widened*: it may occur anywhere in the name, in upper or lower case. No
index helps with that, so a widened search reads for a limited time, and returns the place at which to continue.
"""

import re
from contextlib import aclosing
from dataclasses import dataclass, replace

import anyio

from calliope.events.recorded_event import RecordedEvent
from calliope.flow import Source
from calliope.inspection.newest import SEARCH_SECONDS, newest_records
from calliope.journal import Journal
from calliope.stores.protocol import StreamSummary
from calliope.stores.record import Selection

_UUID = re.compile("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


@dataclass(frozen=True)
class Widened:
    """The widened texts of a search for events. An empty text matches every event.

    Attributes:
        stream: a part of the stream id, or the id of the event.
        type: a part of the type.
        tag: a part of a tag.
    """

    stream: str = ""
    type: str = ""
    tag: str = ""

    def matches(self, record: RecordedEvent[object]) -> bool:
        """Return whether an event has all the texts."""
        return (
            _contains(record.type, self.type)
            and (not self.tag or any(_contains(tag, self.tag) for tag in record.tags))
            and (_contains(record.stream_id, self.stream) or record.id == self.stream)
        )


async def begins_a_stream(journal: Journal, text: str, within: str) -> bool:
    """Return whether a text is the beginning of a stream id that has the prefix `within`."""
    if not text.startswith(within) and not within.startswith(text):
        return False
    return bool(await journal.streams(max(text, within, key=len)).take(1).run_collect())


async def widened(journal: Journal, selection: Selection, stream: str) -> tuple[Selection, Widened]:
    """Divide a search into what the indexes find, and the texts that must be widened.

    Args:
        journal: the journal.
        selection: the search. A single type or tag is widened if no event with the selection's prefix is found by it.
        stream: the beginning or a part of a stream id, or the id of an event.
    """
    within, texts = selection.prefix, Widened()

    async def is_unknown(name: Selection) -> bool:
        # If this search pauses, the name counts as unknown. That loses nothing: a widened text finds itself too.
        return not (await newest_records(journal, name, limit=1)).records

    if stream and await begins_a_stream(journal, stream, within):
        selection = replace(selection, prefix=max(stream, within, key=len))
    else:
        texts = replace(texts, stream=stream)
    if len(selection.types) == 1 and await is_unknown(Selection(prefix=within, types=selection.types)):
        selection, texts = replace(selection, types=frozenset()), replace(texts, type=min(selection.types))
    if len(selection.tags) == 1 and await is_unknown(Selection(prefix=within, tags=selection.tags)):
        selection, texts = replace(selection, tags=frozenset()), replace(texts, tag=min(selection.tags))
    return selection, texts


async def streams_containing(
    streams: Source[StreamSummary], text: str, *, limit: int, seconds: float = SEARCH_SECONDS
) -> tuple[list[StreamSummary], str | None]:
    """Return the first streams whose ids contain a text, and the id after which to continue; None at the end."""
    found: list[StreamSummary] = []
    ends_at = anyio.current_time() + seconds
    async with aclosing(aiter(streams)) as summaries:
        async for summary in summaries:
            if _contains(summary.stream_id, text):
                found.append(summary)
            if len(found) == limit or anyio.current_time() > ends_at:
                return found, summary.stream_id
    return found, None


def names_process(text: str, process_id: str) -> bool:
    """Return whether a text is a part of the id of a process, or the id of a stream that the process is named after.

    A process usually has a part of such an id as its own: `17` for `order-17`, or the UUID of `order-<uuid>`.
    """
    uuid = _UUID.search(text.casefold())
    return _contains(process_id, uuid[0] if uuid else text) or text.endswith((f"-{process_id}", f":{process_id}"))


def _contains(name: str, text: str) -> bool:
    return text.casefold() in name.casefold()
