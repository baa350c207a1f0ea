"""`application_streams`: the streams of a journal without those that Calliope writes for itself."""

from calliope.flow import Source
from calliope.journal import Journal
from calliope.limits import RESERVED
from calliope.stores.protocol import StreamSummary


def application_streams(journal: Journal, prefix: str = "", after: str = "") -> Source[StreamSummary]:
    """Do what `Journal.streams` does, but leave out the reserved streams, unless the prefix asks only for those."""
    streams = journal.streams(prefix, after)
    if not hides_streams(prefix):
        return streams
    # Each process, job and timer has a stream, so the listing jumps over them instead of reading them.
    later = journal.streams(prefix, max(after, f"{RESERVED}\U0010ffff"))
    return streams.take_while(lambda each: each.stream_id < RESERVED).concat(
        later.filter(lambda each: not each.stream_id.startswith(RESERVED))
    )


def hides_streams(prefix: str) -> bool:
    """Return whether a prefix fits both reserved streams and others."""
    return RESERVED.startswith(prefix) and prefix != RESERVED
