"""What never leaves a journal: plain streams, which include timers and jobs. A new replica does not receive them."""

from collections import Counter
from collections.abc import AsyncIterator

from calliope.copying.content import copied_attributes
from calliope.copying.walking import Scope, Walk
from calliope.journal import Journal
from calliope.stores.record import Selection
from calliope.stores.versioned import Item
from replication.commands.repair.findings import Finding, event_content, time_in_words

_KINDS = {
    "calliope:job": "job",
    "calliope:timer": "timer",
    "calliope:workflow:": "workflow",
    "calliope:forgotten": "erasures",
    "calliope:": "library stream",
    "": "plain stream",
}
"""What the streams are whose ids begin like this."""


async def plain_events(journal: Journal) -> AsyncIterator[Finding]:
    """Yield a finding for each event of a plain stream, archived ones too if the journal has its archive."""
    walk = Walk(journal.reader, Scope(Selection(kind="plain", skip_removed=True)), 0)
    while records := await walk.next_page():
        for record in records:
            attributes = copied_attributes(record, journal.id)
            content = {"time": time_in_words(record.timestamp), "sequence_number": record.sequence_number}
            context = {"event_id": attributes.event_id, "tags": attributes.tags, "metadata": attributes.metadata}
            events = {"events": [event_content(Item(*record.type, record.payload))]}
            yield Finding("plain event", record.stream_id, record.type.name, "local", [], content | context | events)


def plain_streams(counts: Counter[str]) -> list[Finding]:
    """Return a finding for each plain stream, given the number of events in each."""
    return [
        Finding(_kind_of(stream_id), stream_id, f"{count:,} event{'s' * (count != 1)}", "local")
        for stream_id, count in sorted(counts.items())
    ]


def _kind_of(stream_id: str) -> str:
    return next(kind for prefix, kind in _KINDS.items() if stream_id.startswith(prefix))
