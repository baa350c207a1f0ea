"""Encrypt keys for one receiver: ECIES with X25519, HKDF-SHA-256 and AES-256-GCM.

    sender    32 bytes: a public key whose private key is used once and never stored
    content   the encrypted secrets, 32 bytes each, followed by the tag of 16 bytes

HKDF derives the AES key from the shared secret and both public keys. It encrypts one message, so the nonce is constant.
"""

from collections.abc import Iterable

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from calliope.personal.key_store import SECRET_BYTES

_PUBLIC_KEY_BYTES = 32

_NONCE = bytes(12)


def public_key_of(private_key: bytes) -> bytes:
    """Return the public key of a receiver."""
    return X25519PrivateKey.from_private_bytes(private_key).public_key().public_bytes_raw()


def envelope_of(secrets: Iterable[bytes], public_key: bytes) -> bytes:
    """Return an envelope that only the receiver with this public key can open.

    Raises:
        ValueError: the public key is invalid.
    """
    once = X25519PrivateKey.generate()
    sender = once.public_key().public_bytes_raw()
    shared = once.exchange(X25519PublicKey.from_public_bytes(public_key))
    return sender + _cipher(shared, sender, public_key).encrypt(_NONCE, b"".join(secrets), None)


def secrets_in(envelope: bytes, private_key: bytes) -> list[bytes]:
    """Return the secrets in an envelope; none if it is damaged or for another receiver."""
    sender, encrypted = envelope[:_PUBLIC_KEY_BYTES], envelope[_PUBLIC_KEY_BYTES:]
    receiver = X25519PrivateKey.from_private_bytes(private_key)
    try:
        shared = receiver.exchange(X25519PublicKey.from_public_bytes(sender))
        content = _cipher(shared, sender, receiver.public_key().public_bytes_raw()).decrypt(_NONCE, encrypted, None)
    except InvalidTag, ValueError:
        return []
    return [content[start : start + SECRET_BYTES] for start in range(0, len(content), SECRET_BYTES)]


def _cipher(shared: bytes, sender: bytes, receiver: bytes) -> AESGCM:
    purpose = b"calliope envelope 1" + sender + receiver
    return AESGCM(HKDF(SHA256(), SECRET_BYTES, salt=None, info=purpose).derive(shared))
