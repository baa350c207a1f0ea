import msgspec
import pytest

from replication.errors import MalformedMessageError, PeerRefusedError
from replication.transports.handshake import GREETING_BYTES_MAX, Handshake, Identity, identity
from replication.transports.seal import MAC_BYTES, Seal, seals_after

SECRET = "Schlüssel, 鍵"


def challenge(number: int) -> bytes:
    return number.to_bytes(32, "big")


def sides(dialler: Identity | None = None, listener: Identity | None = None) -> tuple[Handshake, Handshake]:
    return (
        Handshake(dialler or identity("berlin", "shop", SECRET), "dialler", "127.0.0.1:1", challenge(1)),
        Handshake(listener or identity("paris", "shop", SECRET), "listener", "127.0.0.1:2", challenge(2)),
    )


def shaken(dialler: Handshake, listener: Handshake) -> list[bytes]:
    """Deliver all messages in both directions; return them."""
    said, sent = [], dialler.begin()
    receiver, other = listener, dialler
    while sent is not None:
        said.append(sent)
        sent = receiver.receive(sent)
        receiver, other = other, receiver
    return said


def test_two_replicas_that_know_the_secret_know_each_other_afterwards():
    dialler, listener = sides()
    assert len(shaken(dialler, listener)) == 4
    assert (dialler.peer.replica_id, dialler.peer.address) == ("paris", "127.0.0.1:2")
    assert (listener.peer.replica_id, listener.peer.address) == ("berlin", "127.0.0.1:1")


def test_without_a_secret_the_handshake_is_only_the_greetings():
    dialler, listener = sides(identity("berlin", "shop", None), identity("paris", "shop", None))
    assert len(shaken(dialler, listener)) == 2
    assert (dialler.peer.replica_id, listener.peer.replica_id) == ("paris", "berlin")


def test_a_secret_may_be_text_or_its_bytes():
    dialler, listener = sides(identity("berlin", "shop", SECRET.encode()))
    shaken(dialler, listener)
    assert listener.peer is not None


@pytest.mark.parametrize(
    ("stranger", "reason"),
    [
        (identity("berlin", "shop", None), "only one of the two has a secret"),
        (identity("berlin", "shop", "another"), "the secrets differ"),
        (identity("berlin", "office", SECRET), "the clusters differ: 'shop' here, 'office' there"),
        (identity("paris", "shop", SECRET), "two replicas have the id 'paris'"),
    ],
    ids=["no key", "wrong key", "another cluster", "our id"],
)
def test_a_peer_with_other_settings_is_rejected_with_the_reason(stranger, reason):
    dialler, listener = sides(stranger)
    with pytest.raises(PeerRefusedError, match=reason) as refused:
        shaken(dialler, listener)
    assert listener.peer is None
    assert not refused.value.is_ourselves
    with pytest.raises(PeerRefusedError, match=r"\(says the other side\)"):
        dialler.receive(listener.refusal(refused.value))
    assert dialler.peer is None


def test_a_listener_that_does_not_know_the_secret_is_refused_by_the_dialler():
    dialler, listener = sides()
    _, rogue = sides(listener=identity("paris", "shop", "another"))
    greeting = rogue.receive(dialler.begin())
    assert dialler.receive(greeting) is not None
    _, other = sides()
    other.receive(dialler.begin())
    with pytest.raises(PeerRefusedError, match="the secrets differ"):
        dialler.receive(rogue._hmac(rogue._identity.valid_secrets[0], "proof listener"))
    assert dialler.peer is None
    assert listener.peer is None


def test_the_listener_sends_its_proof_only_after_that_of_the_client():
    dialler, listener = sides(identity("berlin", "shop", "another"))
    said = [dialler.begin()]
    said.append(listener.receive(said[0]))
    with pytest.raises(PeerRefusedError):
        listener.receive(dialler.receive(said[1]))
    assert not any(listener._hmac(SECRET.encode(), "proof listener") in message for message in said)


def test_a_replica_detects_that_it_dialled_itself():
    ourselves = identity("berlin", "shop", SECRET)
    dialler, listener = sides(ourselves, ourselves)
    with pytest.raises(PeerRefusedError) as refused:
        listener.receive(dialler.begin())
    assert refused.value.is_ourselves
    with pytest.raises(PeerRefusedError, match="both ends are this replica") as seen:
        dialler.receive(listener.refusal(refused.value))
    assert seen.value.is_ourselves


def test_a_recorded_proof_does_not_open_another_connection():
    greeting, _, proof, _ = shaken(*sides())
    listener = Handshake(identity("paris", "shop", SECRET), "listener", "127.0.0.1:2", challenge(3))
    assert listener.receive(greeting) is not None
    with pytest.raises(PeerRefusedError, match="the secrets differ"):
        listener.receive(proof)


def test_a_greeting_that_is_sent_back_is_refused():
    dialler, _ = sides()
    with pytest.raises(PeerRefusedError):
        dialler.receive(dialler.begin())


def test_a_greeting_that_is_sent_back_under_another_name_is_refused():
    dialler, _ = sides()
    fields = msgspec.msgpack.decode(dialler.begin())
    fields[3] = "paris"
    with pytest.raises(PeerRefusedError, match="a challenge was sent back"):
        dialler.receive(msgspec.msgpack.encode(fields))


def test_a_proof_that_is_sent_back_is_refused():
    dialler, listener = sides()
    proof = dialler.receive(listener.receive(dialler.begin()))
    with pytest.raises(PeerRefusedError, match="the secrets differ"):
        dialler.receive(proof)


def test_a_greeting_that_was_altered_on_the_way_is_refused():
    dialler, listener = sides()
    fields = msgspec.msgpack.decode(dialler.begin())
    fields[4] = "127.0.0.1:666"
    greeting = listener.receive(msgspec.msgpack.encode(fields))
    with pytest.raises(PeerRefusedError, match="the secrets differ"):
        listener.receive(dialler.receive(greeting))


def test_another_protocol_version_is_refused_whatever_the_other_fields_are():
    _, listener = sides()
    with pytest.raises(PeerRefusedError, match="the protocol versions differ: 3 and 9"):
        listener.receive(msgspec.msgpack.encode(["calliope", 9, {"all": "else"}, "has changed"]))


def test_both_sides_name_the_replica_to_upgrade_whichever_dials():
    advice = "the protocol versions differ: 2 and 3; upgrade the replica that speaks version 2"
    dialler, listener = sides()
    with pytest.raises(PeerRefusedError, match=advice):
        listener.receive(msgspec.msgpack.encode(["calliope", 2, "shop", "old", "", True, bytes(16), bytes(32)]))
    with pytest.raises(PeerRefusedError, match=advice):
        dialler.receive(msgspec.msgpack.encode(["refused", "the protocol versions differ: 2 and 3"]))


def test_fields_that_a_later_release_appends_to_its_greeting_are_ignored():
    dialler, listener = sides()
    assert listener.receive(msgspec.msgpack.encode([*msgspec.msgpack.decode(dialler.begin()), "more"]))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xff" * 40,
        b"GET / HTTP/1.1\r\n",
        msgspec.msgpack.encode(["kalliope", 1]),
        msgspec.msgpack.encode(["calliope", 3, "shop"]),
        msgspec.msgpack.encode(["calliope", 3, "shop", "a~b", "", True, bytes(16), bytes(32)]),
        msgspec.msgpack.encode(["calliope", 3, "", "berlin", "", True, bytes(16), bytes(32)]),
        msgspec.msgpack.encode(["calliope", 3, "shop", "berlin", "a\0", True, bytes(16), bytes(32)]),
        msgspec.msgpack.encode(["calliope", 3, "shop", "berlin", "", True, bytes(16), b"short"]),
        b"\x91" * 2000,
        b"\x93\xa8calliope\x03" + b"\x91" * 2000,
        b"\x98\xa8calliope\x03" + b"\x81" * 2000,
        b"\x92\xa7refused" + b"\x91" * 2000,
        bytes(GREETING_BYTES_MAX + 1),
    ],
)
def test_garbage_is_not_accepted_as_a_greeting(data):
    _, listener = sides()
    with pytest.raises(MalformedMessageError):
        listener.receive(data)


def test_a_message_after_the_end_of_the_handshake_is_malformed():
    dialler, listener = sides()
    shaken(dialler, listener)
    with pytest.raises(MalformedMessageError, match="after the end of the handshake"):
        listener.receive(b"\x01")


def test_a_reason_from_a_peer_is_printed_without_terminal_control_characters():
    dialler, _ = sides()
    with pytest.raises(PeerRefusedError) as refused:
        dialler.receive(msgspec.msgpack.encode(["refused", "\x1b[2J\nforged line"]))
    assert refused.value.reason == "?[2J?forged line (says the other side)"


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("a~b", "shop", None), ValueError),
        (("", "shop", None), ValueError),
        (("a", "", None), ValueError),
        (("a", "c" * 201, None), ValueError),
        (("a", "shop", ""), ValueError),
        (("a", "shop", b""), ValueError),
        (("a", "shop", 5), TypeError),
        ((5, "shop", None), TypeError),
    ],
)
def test_an_invalid_identity_is_rejected(arguments, error):
    with pytest.raises(error):
        identity(*arguments)


def sealed(count: int) -> tuple[list[bytes], Seal]:
    dialler, listener = sides()
    shaken(dialler, listener)
    sealing, _ = seals_after(dialler)
    _, opening = seals_after(listener)
    return [sealing.close(b"frame %d" % number) for number in range(count)], opening


def test_frames_open_in_the_order_in_which_they_were_sealed():
    frames, opening = sealed(3)
    assert [bytes(opening.open(frame)) for frame in frames] == [b"frame 0", b"frame 1", b"frame 2"]
    assert len(frames[0]) == len(b"frame 0") + MAC_BYTES


def test_a_frame_that_is_replayed_is_refused():
    frames, opening = sealed(1)
    opening.open(frames[0])
    with pytest.raises(MalformedMessageError):
        opening.open(frames[0])


def test_a_missing_or_reordered_frame_is_detected():
    frames, opening = sealed(3)
    opening.open(frames[0])
    with pytest.raises(MalformedMessageError):
        opening.open(frames[2])


def test_a_frame_that_is_altered_anywhere_is_refused():
    frames, _ = sealed(1)
    for place in range(len(frames[0])):
        altered = bytearray(frames[0])
        altered[place] ^= 1
        _, opening = sealed(1)
        with pytest.raises(MalformedMessageError):
            opening.open(bytes(altered))


def test_a_frame_that_is_too_short_for_its_seal_is_refused():
    _, opening = sealed(0)
    for length in range(MAC_BYTES + 1):
        with pytest.raises(MalformedMessageError):
            opening.open(bytes(length))


def test_a_frame_that_is_sent_back_is_refused():
    dialler, listener = sides()
    shaken(dialler, listener)
    sealing, opening = seals_after(dialler)
    with pytest.raises(MalformedMessageError):
        opening.open(sealing.close(b"mine"))


def test_a_frame_of_another_connection_is_refused():
    frames, _ = sealed(1)
    dialler, _ = sides()
    listener = Handshake(identity("paris", "shop", SECRET), "listener", "127.0.0.1:2", challenge(3))
    shaken(dialler, listener)
    with pytest.raises(MalformedMessageError):
        seals_after(listener)[1].open(frames[0])


def test_without_a_secret_frames_are_not_sealed():
    dialler, listener = sides(identity("berlin", "shop", None), identity("paris", "shop", None))
    shaken(dialler, listener)
    sealing, opening = seals_after(dialler)[0], seals_after(listener)[1]
    assert opening.open(sealing.close(b"plain")) == b"plain"


def test_equal_payloads_give_different_frames_that_do_not_show_them():
    dialler, listener = sides()
    shaken(dialler, listener)
    card = b"card 4111-1111"
    there, back = seals_after(dialler)[0], seals_after(listener)[0]
    texts = [frame[:-MAC_BYTES] for frame in (there.close(card), there.close(card), back.close(card))]
    assert len({card, *texts}) == 4


@pytest.mark.parametrize("old", ["dialler", "listener"])
def test_a_peer_with_a_secret_that_does_not_encrypt_is_told_to_upgrade_and_gets_no_proof(old):
    def without_offer(greeting):
        return msgspec.msgpack.encode(msgspec.msgpack.decode(greeting)[:-1])

    dialler, listener = sides()
    new, greeting = (listener, dialler.begin()) if old == "dialler" else (dialler, listener.receive(dialler.begin()))
    with pytest.raises(PeerRefusedError, match="upgrade the older replica and keep its files"):
        new.receive(without_offer(greeting))
