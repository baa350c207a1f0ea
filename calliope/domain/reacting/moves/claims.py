"""`Claims`: which journal has the progress of a follower.

A *claim* in the replicated stream `calliope:home:KIND:NAME` names a journal. The first run writes one, and `take_over`
a forced one. The last forced claim counts. Without one, the oldest claim counts, because a home on a new disk may claim
before a peer brings its earlier claim back.
"""

from operator import attrgetter

from calliope.domain.homes import watch_of
from calliope.domain.reacting.follower_log import FollowerKind
from calliope.events.codec import UntypedEvent
from calliope.events.recorded_event import RecordedEvent, common_place
from calliope.journal import Journal
from calliope.limits import HOME_CLAIM, HOME_CLAIMS
from calliope.streams.replicated_stream import ReplicatedEventStream

Claim = RecordedEvent[UntypedEvent]


def home_stream(journal: Journal, stream_id: str) -> ReplicatedEventStream[UntypedEvent]:
    """Return a handle on a stream of claims or marks."""
    replica_id = watch_of(journal).site.replica_id or "reader"  # without a node, only tools read these streams
    return journal.replicated_event_stream(stream_id, UntypedEvent, replica_id=replica_id, follows="journal")


class Claims:
    """The claims of one follower."""

    def __init__(self, journal: Journal, kind: FollowerKind, name: str) -> None:
        self.journal, self.kind, self.name = journal, kind, name
        self.title = f"{kind} {name!r}"
        self.stream_id = f"{HOME_CLAIMS}{kind}:{name}"

    @property
    def stream(self) -> ReplicatedEventStream[UntypedEvent]:
        """A new handle on their stream."""
        return home_stream(self.journal, self.stream_id)

    async def add(self, *, resume: bool | None = None) -> None:
        """Claim the progress for this journal. With `resume`, the claim is forced."""
        forced = {"is_forced": False} if resume is None else {"is_forced": True, "resume": resume}
        await self.stream.persist(UntypedEvent(HOME_CLAIM, {"journal": self.journal.id, **forced}))

    async def history(self) -> list[Claim]:
        """Return the claim that counts, and then those that have counted before it."""
        claims = await self.stream.records().run_collect()
        forced = sorted([each for each in claims if each.data.data["is_forced"]], key=common_place, reverse=True)
        others = sorted([each for each in claims if each not in forced], key=attrgetter("timestamp", "id"))
        return forced + others[:1]

    def is_own(self, claim: Claim) -> bool:
        """Return whether a claim names this journal."""
        return bool(claim.data.data["journal"] == self.journal.id)
