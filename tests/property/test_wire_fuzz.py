"""For all bytes, decoding returns a valid message or reports that they are malformed, in limited memory."""

import tracemalloc
from math import inf
from random import Random

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from calliope.limits import STREAM_ID_BYTES_MAX
from calliope.stores.replica_store import StoredState
from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication import wire
from replication.core.messages import (
    Acknowledgement,
    Answer,
    Claim,
    Cursor,
    Digest,
    Entries,
    Fence,
    Heard,
    Heartbeat,
    Introduction,
    Message,
    Question,
    Row,
    SnapshotChunk,
    SnapshotRequest,
)
from replication.engine.files import messages as of_files
from replication.engine.files.file import id_of, is_id
from replication.errors import MalformedMessageError, PeerRefusedError
from replication.identifiers import checked_log_id
from replication.transports.handshake import GREETING_BYTES_MAX, Handshake, identity
from replication.wire import decode, encode

numbers = st.integers(0, 2**63 - 1)
counters = st.integers(1, 2**63 - 1)
replica_ids = st.text(st.characters(exclude_characters="\0~", exclude_categories=["Cs"]), min_size=1, max_size=60)
log_ids = st.builds(lambda replica_id, run: f"{replica_id}~{run:x}", replica_ids, st.integers(0, 2**64 - 1))
vectors = st.dictionaries(log_ids, counters, max_size=5).map(VersionVector)
ages = st.floats(0, 1e9)
addresses = st.sampled_from(["", "127.0.0.1:7401"])
rows = st.builds(Row, replica_ids, numbers, log_ids, vectors, addresses)
members = st.binary(max_size=20)
heard = st.builds(Heard, ages, members)
entries = st.builds(
    LogEntry, log_ids, counters, st.sampled_from(["events", "operations"]), st.integers(0, 2**32 - 1), st.binary()
)
states = st.builds(StoredState, replica_ids, replica_ids, st.binary())
cursors = st.builds(Cursor, st.none() | st.just("") | replica_ids, numbers)


def several(elements):
    return st.lists(elements, max_size=4).map(tuple)


messages = st.one_of(
    st.builds(
        Digest,
        rows,
        vectors,
        several(st.builds(Introduction, replica_ids, numbers, addresses)),
        numbers,
        numbers,
        several(st.builds(Claim, vectors, members)),
        several(heard),
        several(st.builds(Fence, replica_ids, vectors)),
        several(replica_ids),
        numbers,
        st.booleans(),
        vectors,
    ),
    st.builds(Heartbeat, numbers, numbers, numbers, several(heard)),
    st.builds(Acknowledgement, vectors),
    st.builds(Entries, several(entries), numbers),
    st.builds(SnapshotRequest, cursors, st.none() | vectors, vectors),
    st.builds(SnapshotChunk, cursors, vectors, several(states), several(entries), st.none() | cursors, vectors),
    st.builds(Question, replica_ids, numbers, vectors),
    st.builds(Answer, replica_ids, numbers, replica_ids, vectors),
)


def decodes_or_says_so(data: bytes) -> bool:
    try:
        message = decode(data)
    except MalformedMessageError:
        return False
    assert decode(encode(message)) == message  # every accepted input is valid
    check_bounds(message)
    return True


def check_bounds(part: object) -> None:
    """Check that all numbers in a message are in range and all names valid, at every depth."""
    if isinstance(part, VersionVector):
        part = part.to_dict()
    if isinstance(part, bool | bytes) or part is None:
        return
    if isinstance(part, int | float):
        assert 0 <= part < (2**63 if isinstance(part, int) else inf)
    elif isinstance(part, str):
        assert "\0" not in part
        assert len(part.encode()) <= STREAM_ID_BYTES_MAX
    elif isinstance(part, dict):
        for log_id, number in part.items():
            assert checked_log_id(log_id)
            check_bounds(number)
    elif isinstance(part, tuple):
        for item in part:
            check_bounds(item)
    else:
        for name in getattr(part, "__struct_fields__", None) or part.__dataclass_fields__:
            check_bounds(getattr(part, name))


def check_it_survives(message: Message) -> None:
    assert decode(encode(message)) == message


def check_mutated(message: Message, data: st.DataObject) -> None:
    mutated = bytearray(encode(message))
    for _ in range(data.draw(st.integers(1, 4))):
        place = data.draw(st.integers(0, len(mutated) - 1))
        mutated[place] = data.draw(st.integers(0, 255))
    decodes_or_says_so(bytes(mutated))


anything = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats()
    | st.text(max_size=5)
    | st.binary(max_size=5)
    | st.sampled_from(["berlin~1", "a\0", "~1", "x" * 300, 0, -1, 2**63, float("nan"), float("inf"), b""]),
    lambda inner: (
        st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=3) | st.integers(-9, 9), inner, max_size=3)
    ),
    max_leaves=5,
)


def places_in(part: object, place: tuple[object, ...] = ()) -> list[tuple[object, ...]]:
    """Return the places of all parts of a decoded message, at every depth."""
    inner = part.items() if isinstance(part, dict) else enumerate(part) if isinstance(part, list) else ()
    return [place, *[deeper for key, item in inner for deeper in places_in(item, (*place, key))]]


def check_field_replaced(message: Message, data: st.DataObject) -> None:
    """Replace a field by any value, and check that its type, its bounds and its meaning are all verified."""
    fields = msgspec.msgpack.decode(encode(message)[1:])
    for _ in range(data.draw(st.integers(1, 2))):
        *way, last = data.draw(st.sampled_from(places_in(fields)[1:]))
        holder = fields
        for key in way:
            holder = holder[key]
        match data.draw(st.sampled_from(["replace", "remove", "repeat"])):
            case "replace":
                holder[last] = data.draw(anything)
            case "remove":
                del holder[last]
            case "repeat" if isinstance(holder, list):
                holder.insert(last, holder[last])
        if not places_in(fields)[1:]:
            return
    decodes_or_says_so(bytes((wire.FORMAT,)) + msgspec.msgpack.encode(fields))


@given(messages)
@settings(max_examples=30, deadline=None)
def test_a_message_survives_the_wire(message):
    check_it_survives(message)


@given(messages, st.data())
@settings(max_examples=30, deadline=None)
def test_a_mutated_message_is_legal_or_malformed(message, data):
    check_mutated(message, data)


@given(messages, st.data())
@settings(max_examples=100, deadline=None)
def test_a_message_with_anything_in_a_field_is_legal_or_malformed(message, data):
    check_field_replaced(message, data)


@given(st.binary(max_size=300))
@settings(max_examples=200, deadline=None)
def test_random_bytes_are_malformed(data):
    decodes_or_says_so(bytes((wire.FORMAT,)) + data)


@pytest.mark.soak
@given(messages, st.data())
@settings(max_examples=2_000, deadline=None)
@pytest.mark.release_check
def test_many_messages_survive_the_wire_and_are_legal_or_malformed_after_a_change(message, data):
    """One test makes all three checks, because drawing a message takes longer than they do."""
    check_it_survives(message)
    check_mutated(message, data)
    check_field_replaced(message, data)


@given(st.data())
@settings(max_examples=100, deadline=None)
def test_a_greeting_with_anything_in_a_field_is_rejected_or_malformed_or_names_a_replica(data):
    stranger = Handshake(identity("paris", "shop", "secret"), "dialler", "127.0.0.1:7402")
    fields = msgspec.msgpack.decode(stranger.begin())
    for _ in range(data.draw(st.integers(1, 2))):
        fields[data.draw(st.integers(0, len(fields) - 1))] = data.draw(anything)
    listener = Handshake(identity("berlin", "shop", "secret"), "listener")
    answer: bytes | None = b""
    try:
        answer = listener.receive(msgspec.msgpack.encode(fields))
    except PeerRefusedError as error:
        answer = listener.refusal(error)
    except MalformedMessageError:
        pass
    assert answer is not None
    assert len(answer) < GREETING_BYTES_MAX
    assert listener.peer is None, "nobody is known before he has proven himself"


def test_headers_that_claim_large_sizes_take_no_memory():
    random = Random(4)
    beginnings = [b"", b"\x92\xa3ack", b"\x92\xa7entries", b"\x98\xa6digest", b"\x96\xa8snapshot\x92\xa0\x00"]
    headers = [
        b"\xdd\xff\xff\xff\xff",
        b"\xdf\xff\xff\xff\xff",
        b"\xc6\xff\xff\xff\xff",
        b"\xdc\xff\xff",
        b"\x9f",
        b"\x8f",
    ]
    tracemalloc.start()
    try:
        for _ in range(2_000):
            tail = b"".join(random.choice([*headers, random.randbytes(3)]) for _ in range(random.randint(1, 40)))
            decodes_or_says_so(bytes((wire.FORMAT,)) + random.choice(beginnings) + tail)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < 8 * 1024 * 1024


def test_endless_nesting_is_malformed():
    for opening in (b"\x91", b"\x81", b"\x81\xa1a"):
        for before in (b"", b"\x92\xa3ack", b"\x92\xa7entries\x91", b"\x96\xa8snapshot"):
            assert not decodes_or_says_so(bytes((wire.FORMAT,)) + before + opening * 100_000)


file_ids = st.builds(id_of, st.integers(0, 2**32), st.binary(min_size=32, max_size=32).map(bytes.hex))
file_messages = st.one_of(
    st.builds(of_files.Report, st.dictionaries(file_ids, st.integers(0, 15), max_size=3), st.booleans()),
    st.builds(
        of_files.Read, file_ids, st.integers(0, 2**32), st.integers(1, 999), st.binary(), is_answer=st.booleans()
    ),
    st.builds(of_files.Check, file_ids, st.integers(0, 15)),
)


@given(file_messages, st.integers(1, 120), st.binary(max_size=4) | st.sampled_from([b"/", b"../", b"\n", b"\xdf\xff"]))
def test_an_altered_message_about_files_is_malformed_or_names_only_ids(message, place, other):
    data = of_files.encode(message)
    assert of_files.decode(data) == message
    for altered in (data[:place] + other, data[:place] + other + data[place + len(other) :]):
        try:
            decoded = of_files.decode(altered)
        except MalformedMessageError:
            continue
        assert all(map(is_id, decoded.states if isinstance(decoded, of_files.Report) else [decoded.id]))
