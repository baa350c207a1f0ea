"""The handshake in which two replicas identify each other, before any data is sent. Sans-I/O.

    dialler                        listener
    greeting  ───────────────────►             replica id, cluster, … and a random challenge
              ◄───────────────────  greeting   the same
    proof     ───────────────────►             HMAC(secret; label, both greetings)
              ◄───────────────────  proof      only after a correct proof by the dialler; with another label

Greetings of every protocol version begin with [magic, protocol version], so a later version can say why it refuses an
older one. A replica that does not accept a greeting answers with ["refused", reason] and nothing else.

Both proofs cover both greetings as they were sent: versions, clusters, ids, addresses and challenges. A replayed proof
fails because the challenge is new, and a reflected proof fails because its label is that of the other role. The secret
and both greetings also give two session keys, one for each direction. `replication.transports.seal` encrypts every
later frame with them.

While a secret is replaced, a replica has two. The dialler then sends a proof for each, in one message. The listener
answers with the first of its own secrets that fits. So one common secret is enough.

Without a secret, replicas exchange only greetings, and frames are not sealed. TLS or the loopback interface must then
provide the security. An attacker who has seen a proof can guess a short secret offline. The secret also opens recorded
connections: there is no forward secrecy.
"""

import hmac
import secrets
from collections.abc import Callable
from typing import Any, Literal, NamedTuple

import msgspec

from calliope.limits import checked_text
from calliope.stores.versioned import checked_replica_id
from replication.addresses import ADDRESS_BYTES_MAX
from replication.errors import MalformedMessageError, PeerRefusedError
from replication.transports.protocol import TOO_OLD, Secret

HANDSHAKE_VERSION = 3
"""The protocol version that introduced this handshake. Later versions keep it, and agree in the engine's greeting."""

GREETING_BYTES_MAX = 2048
"""The limit for each message of the handshake, as long as the peer is unknown."""

CLUSTER_BYTES_MAX = 200
"""UTF-8 bytes of the name of a cluster."""

REASON_BYTES_MAX = 400
"""UTF-8 bytes of the reason in a refusal."""

SECRETS_MAX = 2
"""How many secrets are valid at a time."""

_MAGIC = "calliope"
_CHALLENGE_BYTES = 32
_PROOF_BYTES = 32
_REFUSAL_OF_VERSION_2 = f"the protocol versions differ: 2 and {HANDSHAKE_VERSION}"
_INSTANCE_BYTES = 16

Role = Literal["dialler", "listener"]


class Greeting(msgspec.Struct, array_like=True, frozen=True):
    """How a replica introduces itself. Further fields are ignored, so a later release can append some.

    Attributes:
        magic: "calliope".
        protocol_version: `HANDSHAKE_VERSION`.
        cluster: the name of the cluster.
        replica_id: the id of the replica.
        address: where it listens ("host:port"), or empty.
        proves: whether it has a secret, and so expects a proof.
        instance: random bytes for each start of a process. They distinguish this replica itself from another with its
            id.
        challenge: random bytes for each connection.
        encrypts: always set. Releases before 0.13.0 lack it, because they cannot encrypt frames.
    """

    magic: str
    protocol_version: int
    cluster: str
    replica_id: str
    address: str
    proves: bool
    instance: bytes
    challenge: bytes
    encrypts: bool = False


class SessionKeys(NamedTuple):
    """The keys of one connection."""

    sending: bytes
    receiving: bytes


class Identity(msgspec.Struct, frozen=True, kw_only=True):
    """How this replica identifies itself to others.

    Attributes:
        replica_id: its id.
        cluster: the name of its cluster.
        valid_secrets: a peer must have one of them; empty in a cluster without a secret.
        instance: random bytes for each start.
    """

    replica_id: str
    cluster: str
    valid_secrets: tuple[bytes, ...] = ()
    instance: bytes = msgspec.field(default_factory=lambda: secrets.token_bytes(_INSTANCE_BYTES))


def identity(replica_id: str, cluster: str, secret: Secret | None) -> Identity:
    """Return the identity of this replica.

    Raises:
        ValueError, TypeError: the replica id, the name of the cluster or the secret is invalid.
    """
    checked_replica_id(replica_id)
    checked_text("cluster", cluster, CLUSTER_BYTES_MAX)
    return Identity(replica_id=replica_id, cluster=cluster, valid_secrets=() if secret is None else secrets_in(secret))


def secrets_in(secret: Secret) -> tuple[bytes, ...]:
    """Return the secrets that an argument names.

    Raises:
        ValueError, TypeError: it is not a secret, or a list of one or two.
    """
    several = secret if isinstance(secret, list | tuple) else [secret]
    if not 1 <= len(several) <= SECRETS_MAX:
        raise ValueError(f"secret must be a list of 1 or {SECRETS_MAX} secrets, not of {len(several)}")
    found = []
    for one in several:
        if not isinstance(one, str | bytes):
            raise TypeError(f"secret must be a str, bytes or None, not a {type(one).__name__}")
        if not one:
            raise ValueError("secret must not be empty; omit it for a cluster without a secret")
        found.append(one.encode() if isinstance(one, str) else one)
    return tuple(found)


class Handshake:
    """One side of a handshake. Pass it what arrives and send what it returns, until `peer` is set.

    Args:
        identity: the identity of this replica.
        role: whether this replica opened the connection or accepted it.
        address: where this replica listens, or empty.
        challenge: 32 random bytes; passed in tests only.

    Attributes:
        peer: the greeting of the peer once everything is proven; None before.
        secret: the secret that the peer has proven; None before, and without secrets.
    """

    def __init__(
        self,
        identity: Identity,
        role: Role,
        address: str = "",
        challenge: bytes | None = None,
    ) -> None:
        self._identity = identity
        self._role: Role = role
        own = Greeting(
            _MAGIC,
            HANDSHAKE_VERSION,
            identity.cluster,
            identity.replica_id,
            address,
            bool(identity.valid_secrets),
            identity.instance,
            secrets.token_bytes(_CHALLENGE_BYTES) if challenge is None else challenge,
            encrypts=True,
        )
        self._greeting = _encode(own)
        self._challenge = own.challenge
        self._candidate: Greeting | None = None
        self._transcript = b""
        self.peer: Greeting | None = None
        self.secret: bytes | None = None

    def begin(self) -> bytes | None:
        """Return the first message to send, or None if the peer begins."""
        return self._greeting if self._role == "dialler" else None

    def receive(self, data: bytes) -> bytes | None:
        """Process a message that arrived, and return the next message to send, if any.

        Raises:
            PeerRefusedError: the peer does not fit, or says that this replica does not. Before you close the
                connection, send the `refusal` of the error, unless the peer refused first.
            MalformedMessageError: the data is not part of a handshake.
        """
        if len(data) > GREETING_BYTES_MAX:
            raise MalformedMessageError(f"a message of {len(data)} bytes, which is too long for a handshake")
        _check_refusal(data)
        if self._candidate is None:
            return self._greeted(data)
        if self.peer is not None:
            raise MalformedMessageError("a message after the end of the handshake")
        return self._proven(data, self._candidate)

    def refusal(self, error: PeerRefusedError) -> bytes:
        """Return a message that tells the peer why it is refused.

        If this replica has reached itself, the message is its own greeting, which the other end recognises.
        """
        if error.is_ourselves:
            return self._greeting
        return _encode(["refused", error.reason.encode()[:REASON_BYTES_MAX].decode(errors="ignore")])

    def session_keys(self) -> SessionKeys | None:
        """Return the keys for the frames that follow the handshake; None without a secret."""
        if self.secret is None or self.peer is None:
            return None
        dialler, listener = (self._hmac(self.secret, f"session {role}") for role in ("dialler", "listener"))
        sending, receiving = (dialler, listener) if self._role == "dialler" else (listener, dialler)
        return SessionKeys(sending, receiving)

    def _greeted(self, data: bytes) -> bytes | None:
        greeting = greeting_in(data)
        self._check(greeting)
        self._candidate = greeting
        both = (self._greeting, data) if self._role == "dialler" else (data, self._greeting)
        self._transcript = b"".join(len(part).to_bytes(4, "big") + part for part in both)
        if not self._identity.valid_secrets:
            self.peer = greeting
        if self._role == "listener":
            return self._greeting
        return b"".join(self._hmac(secret, "proof dialler") for secret in self._identity.valid_secrets) or None

    def _proven(self, proof: bytes, candidate: Greeting) -> bytes | None:
        theirs = "proof listener" if self._role == "dialler" else "proof dialler"
        has_two = self._role == "listener" and len(proof) == SECRETS_MAX * _PROOF_BYTES
        proofs = [proof[:_PROOF_BYTES], proof[_PROOF_BYTES:]] if has_two else [proof]
        for secret in self._identity.valid_secrets:
            if any(hmac.compare_digest(one, self._hmac(secret, theirs)) for one in proofs):
                self.peer, self.secret = candidate, secret
                return self._hmac(secret, "proof listener") if self._role == "listener" else None
        raise PeerRefusedError(candidate.address, "the secrets differ")

    def _check(self, theirs: Greeting) -> None:
        ours = self._identity
        if theirs.cluster != ours.cluster:
            raise PeerRefusedError(
                theirs.address, f"the clusters differ: {ours.cluster!r} here, {theirs.cluster!r} there"
            )
        if theirs.replica_id == ours.replica_id:
            if theirs.instance == ours.instance:
                raise PeerRefusedError(theirs.address, "both ends are this replica", is_ourselves=True)
            raise PeerRefusedError(theirs.address, f"two replicas have the id {ours.replica_id!r}")
        if theirs.proves is not bool(ours.valid_secrets):
            raise PeerRefusedError(theirs.address, "only one of the two has a secret")
        # Without a secret, an old listener has ended its handshake and would read no refusal. The engine refuses it.
        if not theirs.encrypts and (theirs.proves or self._role == "listener"):
            raise PeerRefusedError(theirs.address, TOO_OLD)
        if hmac.compare_digest(theirs.challenge, self._challenge):
            raise PeerRefusedError(theirs.address, "a challenge was sent back as it came")

    def _hmac(self, secret: bytes, label: str) -> bytes:
        purpose = f"calliope {HANDSHAKE_VERSION} {label}\0".encode()
        return hmac.digest(secret, purpose + self._transcript, "sha256")


def greeting_in(data: bytes) -> Greeting:
    """Return the greeting in a message; the errors are those of `Handshake.receive`."""
    try:
        opening = _decode_opening(data)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise MalformedMessageError(f"not a valid greeting: {error}") from None
    if opening.magic != _MAGIC:
        raise MalformedMessageError("not a greeting of Calliope")
    if opening.protocol_version != HANDSHAKE_VERSION:
        raise PeerRefusedError("", _versions_differ(opening.protocol_version))
    try:
        return _checked(_decode_greeting(data))
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise MalformedMessageError(f"not a valid greeting: {error}") from None


def _versions_differ(theirs: int) -> str:
    """Return a reason that is true in the logs of both replicas."""
    older, newer = sorted((HANDSHAKE_VERSION, theirs))
    return f"the protocol versions differ: {older} and {newer}; upgrade the replica that speaks version {older}"


def _checked(greeting: Greeting) -> Greeting:
    checked_text("cluster", greeting.cluster, CLUSTER_BYTES_MAX)
    checked_replica_id(greeting.replica_id)
    if greeting.address:
        checked_text("address", greeting.address, ADDRESS_BYTES_MAX)
    if len(greeting.challenge) != _CHALLENGE_BYTES or len(greeting.instance) != _INSTANCE_BYTES:
        raise ValueError("its challenge or instance has the wrong length")
    return greeting


def _check_refusal(data: bytes) -> None:
    try:
        word, reason = _decode_refusal(data)
    except msgspec.DecodeError, ValueError, RecursionError:
        return
    if word == "refused" and reason == _REFUSAL_OF_VERSION_2:
        raise PeerRefusedError("", _versions_differ(2))
    if word == "refused":
        raise PeerRefusedError("", f"{_printable(reason)} (says the other side)")


def _printable(text: str) -> str:
    return "".join(character if character.isprintable() else "?" for character in text[:REASON_BYTES_MAX])


class _Opening(msgspec.Struct, array_like=True):
    magic: str
    protocol_version: int


_encode: Callable[[Any], bytes] = msgspec.msgpack.Encoder().encode
_decode_opening = msgspec.msgpack.Decoder(_Opening).decode
_decode_greeting = msgspec.msgpack.Decoder(Greeting).decode
_decode_refusal = msgspec.msgpack.Decoder(tuple[str, str]).decode
