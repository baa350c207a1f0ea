"""The NATS subjects of a journal: for each event stream, event id, snapshot and so on.

    calliope.NAME.e.<stream id>                                   the events of one stream
    calliope.NAME.e.<stream id>.++                                the events of a replicated stream
    calliope.NAME.l.<events or other>                             the commits of the replica's log: see `commit.py`
    calliope.NAME.n.i.<digest>                                    where the event with an id may be
    calliope.NAME.n.s.<snapshot id>.<number>.m                    one snapshot
    calliope.NAME.n.s.<snapshot id>.<number>.c.<save>.<part>      a part of a large snapshot
    calliope.NAME.n.v.<stream id>                                 the versions of a replicated stream's writers
    calliope.NAME.n.v.<stream id>.++.<digest>                     one of them, if they do not fit into one message
    calliope.NAME.n.e.<digest>                                    where the replicated event with an id is
    calliope.NAME.n.k.<CRDT key>                                  the state of a CRDT key
    calliope.NAME.n.p.<digest>.<commit>.<part>                    a part of a large state
    calliope.NAME.n.d                                             the last commit that deleted a state
    calliope.NAME.n.f.<name>                                      a named fact about the replica or its peers
    calliope.NAME.n.q.<digest>.<commit>.<part>                    a part of a large fact
    calliope.NAME.n.r.<stream id>                                 how many events a stream lost: see `starts.py`
    calliope.NAME.n.r.<stream id>.++                              the same for a replicated stream
    calliope.NAME.n.g.<level>.<number>                            which messages were removed: see `gaps.py`
    calliope.NAME.n.b.<group>.<block>                             the summary of a block: see `summaries.py`
    calliope.NAME.n.m                                             how much was acknowledged: see `mark.py`
    calliope.NAME.n.w                                             the same, but it outlasts an accepted loss
    calliope.NAME.n.h                                             the node that holds the journal: see `lease.py`
    calliope.NAME.new                                             notifies other processes that there is something new

A stream id is any text. A subject consists of tokens separated by dots, and cannot contain spaces, control characters,
`*` or `>` (https://docs.nats.io/nats-concepts/subjects). So an id is split into tokens of four characters, and each
character that is not allowed becomes two characters. Subjects sort in the same order as their ids, by code point: the
two characters start with a neighbour of the character that they replace (`!` for everything below it, and so on), and
the dots are at the same places. So a server can also select streams by the beginning of their ids, in steps of four
characters.

The longest id, 512 bytes, becomes a subject of about 1,200 bytes; a server accepts protocol lines of 4,096 bytes.
"""

from collections.abc import Iterable
from hashlib import blake2b
from itertools import chain

from calliope.stores.record import StreamKind

KINDS: tuple[StreamKind, ...] = ("plain", "replicated")

TOKEN_CHARACTERS = 4
"""The number of characters of a stream id in one token."""

REPLICATED = ".++"
"""The end of a replicated stream's subject. No token of an id looks like this."""

NUMBER_DIGITS = 19
"""The number of digits of a snapshot's sequence number in its subject. This is longer than a token of an id."""

GROUP_BLOCKS = 64
"""The number of blocks whose summaries one filter selects."""

_CODES = {chr(code): "!" + chr(0x40 + code) for code in range(0x21)}
_CODES |= {"!": "!a", "*": "+a", "+": "+b", ".": "/a", "/": "/b", ">": "?a", "?": "?b", "~": "~a", "\x7f": "~b"}
_TO_CODES = str.maketrans(_CODES)
_CHARACTERS = {code: character for character, code in _CODES.items()}
_FIRST_OF_TWO = frozenset("!+/?~")


def encoded_id(stream_id: str) -> str:
    """Return the tokens for a stream id."""
    if len(stream_id) <= TOKEN_CHARACTERS:
        return stream_id.translate(_TO_CODES)
    starts = range(0, len(stream_id), TOKEN_CHARACTERS)
    return ".".join([stream_id[start : start + TOKEN_CHARACTERS].translate(_TO_CODES) for start in starts])


def decoded_id(tokens: str) -> str:
    """Return the stream id for tokens.

    Raises:
        ValueError: the tokens are invalid.
    """
    characters = iter(chain.from_iterable(tokens.split(".")))
    decoded: list[str] = []
    for character in characters:
        if character in _FIRST_OF_TWO:
            code = character + next(characters, "")
            if code not in _CHARACTERS:
                raise ValueError(f"{tokens!r} is not an encoded stream id: {code!r} stands for no character")
            decoded.append(_CHARACTERS[code])
        else:
            decoded.append(character)
    return "".join(decoded)


class IdSubjects:
    """The subjects below a root that start with an id.

    Args:
        root: the common beginning, which ends with a dot.

    Attributes:
        all: the filter that matches all of them.
    """

    def __init__(self, root: str) -> None:
        self._root = root
        self.all = f"{root}>"

    def of(self, id: str) -> str:  # noqa: A002 - what it is
        """Return the subject of an id."""
        return self._root + encoded_id(id)

    def id_in(self, subject: str) -> str:
        """Return the id in a subject."""
        return decoded_id(subject[len(self._root) :])

    def beginning_with(self, prefix: str) -> str:
        """Return a filter that matches every id with a prefix, and some others."""
        whole = (len(prefix) - 1) // TOKEN_CHARACTERS * TOKEN_CHARACTERS if prefix else 0
        return f"{self._root}{encoded_id(prefix[:whole])}.>" if whole else self.all


class NatsSubjects:
    """The subjects of one journal.

    Args:
        name: the name of its JetStream stream.

    Attributes:
        streams: the subjects of events, by stream id.
        snapshots: the subjects of snapshots and their parts, by snapshot id and more.
        versions: the subjects of the versions of a replicated stream's writers, by stream id.
        states: the subjects of the states of CRDT keys, by key.
        state_parts: the filter for all parts of large states.
        deletion: the subject of the note on the last commit that deleted a state.
        facts: the subjects of facts, by name.
        starts: the subjects of the notes on removed first events, by stream id.
        summaries: the filter for all summaries of blocks.
        lease: the subject of the note about the node that holds the journal.
        mark: the subject of the note about how much was acknowledged.
        witness: the subject of its second copy.
        events: the filter for all events.
        log: the filter for all commits of the log.
        log_of_events: the subject of commits with events.
        log_of_others: the subject of commits without events.
        notes: the filter for all notes.
        new: the subject on which processes notify each other.
    """

    def __init__(self, name: str) -> None:
        self._notes = f"calliope.{name}.n."
        self.streams = IdSubjects(f"calliope.{name}.e.")
        self.snapshots = IdSubjects(f"{self._notes}s.")
        self.versions = IdSubjects(f"{self._notes}v.")
        self.states = IdSubjects(f"{self._notes}k.")
        self.state_parts = f"{self._notes}p.>"
        self.deletion = f"{self._notes}d"
        self.facts = IdSubjects(f"{self._notes}f.")
        self.starts = IdSubjects(f"{self._notes}r.")
        self.summaries = f"{self._notes}b.>"
        self.lease = f"{self._notes}h"
        self.mark = f"{self._notes}m"
        self.witness = f"{self._notes}w"
        self.events = self.streams.all
        self.log_of_events = f"calliope.{name}.l.events"
        self.log_of_others = f"calliope.{name}.l.other"
        self.log = f"calliope.{name}.l.*"
        self.notes = f"{self._notes}>"
        self.new = f"calliope.{name}.new"

    def of_stream(self, stream_id: str, kind: StreamKind) -> str:
        """Return the subject of a stream's events."""
        return self.streams.of(stream_id) + (REPLICATED if kind == "replicated" else "")

    def of_start(self, stream_id: str, kind: StreamKind) -> str:
        """Return the subject of the note on a stream's removed events."""
        return self.starts.of(stream_id) + (REPLICATED if kind == "replicated" else "")

    def stream_in(self, subject: str) -> tuple[str, StreamKind]:
        """Return the id and the kind of the stream in a subject."""
        if subject.endswith(REPLICATED):
            return self.streams.id_in(subject[: -len(REPLICATED)]), "replicated"
        return self.streams.id_in(subject), "plain"

    def of_event_id(self, stream_id: str, event_id: str, kind: StreamKind = "plain") -> str:
        """Return the subject of the note on an event id."""
        named = f"{stream_id}\0{event_id}"
        return f"{self._notes}{'i' if kind == 'plain' else 'e'}.{_digest(named)}"

    def of_writer(self, stream_id: str, writer: str) -> str:
        """Return the subject of the note on one writer of a replicated stream."""
        return f"{self.versions.of(stream_id)}{REPLICATED}.{_digest(writer)}"

    def of_removed(self, level: int, number: int) -> str:
        """Return the subject of a note on removed messages."""
        return f"{self._notes}g.{level}.{number}"

    def of_summary(self, block: int) -> str:
        """Return the subject of a block's summary."""
        return f"{self._notes}b.{block // GROUP_BLOCKS}.{block}"

    def of_summaries(self, group: int) -> str:
        """Return a filter for the summaries of a group of blocks."""
        return f"{self._notes}b.{group}.*"

    def of_state_part(self, key: str, commit: int, part: int | None) -> str:
        """Return the subject of a part of a large state, or a filter for all parts that one commit wrote."""
        return f"{self._notes}p.{_digest(key)}.{commit}.{'*' if part is None else part}"

    def of_fact_part(self, name: str, commit: int, part: int) -> str:
        """Return the subject of a part of a large fact."""
        return f"{self._notes}q.{_digest(name)}.{commit}.{part}"

    def of_fact_parts(self, name: str) -> str:
        """Return a filter for the parts that any commit wrote for a fact."""
        return f"{self._notes}q.{_digest(name)}.>"

    def state_parts_among(self, subjects: Iterable[str], keys: Iterable[str], *, through: int) -> set[str]:
        """Return filters for those subjects of parts that belong to some keys and to the commits up to a number."""
        digests, filters = set(map(_digest, keys)), set[str]()
        for subject in subjects:
            root, digest, commit, _ = subject.rsplit(".", 3)
            if digest in digests and int(commit) <= through:
                filters.add(f"{root}.{digest}.{commit}.*")
        return filters

    def of_snapshot(self, snapshot_id: str, number: int | None = None, rest: str = "m") -> str:
        """Return the subject of a snapshot, or a filter for all snapshots of an id."""
        digits = "*" if number is None else f"{number:0{NUMBER_DIGITS}}"
        return f"{self.snapshots.of(snapshot_id)}.{digits}.{rest}"

    def snapshot_in(self, subject: str) -> tuple[str, int] | None:
        """Return the id and the number of the snapshot in a subject, or None if it is the subject of a part."""
        tokens, number, rest = subject.rsplit(".", 2)
        return (self.snapshots.id_in(tokens), int(number)) if rest == "m" else None


def _digest(text: str) -> str:
    return blake2b(text.encode(), digest_size=16).hexdigest()
