"""Frames that an attacker can neither read nor forge: AES-256-GCM, with the number of the frame as the nonce.

The numbers count the frames of one direction of one connection, and each direction has a new key from the handshake.
So no nonce is used twice with a key, and a frame is rejected if it was replayed, left out, reordered, altered,
reflected, or copied from another connection. The transport messages of the Noise protocol work in the same way.

If the peer's greeting does not offer encryption, frames are only authenticated, by an HMAC of number and content.
"""

import hmac
from typing import Protocol

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from replication.errors import MalformedMessageError
from replication.transports.handshake import Handshake

MAC_BYTES = 16
"""What a seal adds to a frame: GCM's tag, or the left half of an HMAC (RFC 2104, section 5)."""

_NONCE_BYTES = 12


class _Cipher(Protocol):
    def encrypt(self, nonce: bytes, data: bytes, associated_data: None, /) -> bytes: ...

    def decrypt(self, nonce: bytes, data: bytes, associated_data: None, /) -> bytes | memoryview: ...


class Seal:
    """Numbers the frames of one direction, and seals or opens each. Without a cipher it does nothing."""

    def __init__(self, cipher: _Cipher | None) -> None:
        self._cipher = cipher
        self._number = -1
        self.overhead_bytes = 0 if cipher is None else MAC_BYTES

    def close(self, payload: bytes) -> bytes:
        """Return a frame with this payload."""
        return payload if self._cipher is None else self._cipher.encrypt(self._next_nonce(), payload, None)

    def open(self, frame: bytes) -> bytes | memoryview:
        """Return the payload of the next frame.

        Raises:
            MalformedMessageError: this is not the next frame of the connection, or it was altered.
        """
        try:
            return frame if self._cipher is None else self._cipher.decrypt(self._next_nonce(), frame, None)
        except InvalidTag:
            raise MalformedMessageError(f"frame {self._number} of the connection is not what the peer sealed") from None

    def _next_nonce(self) -> bytes:
        self._number += 1
        return self._number.to_bytes(_NONCE_BYTES, "big")


def seals_after(handshake: Handshake) -> tuple[Seal, Seal]:
    """Return the seal for frames to send, and the seal for frames that arrive."""
    if (keys := handshake.session_keys()) is None:
        return Seal(None), Seal(None)
    cipher = AESGCM if keys.encrypt else _OnlyAuthenticated
    return Seal(cipher(keys.sending)), Seal(cipher(keys.receiving))


class _OnlyAuthenticated:
    """Has the calls of `AESGCM`, but leaves the payload readable."""

    def __init__(self, key: bytes) -> None:
        self._keyed = hmac.new(key, digestmod="sha256")

    def encrypt(self, nonce: bytes, payload: bytes, _: None, /) -> bytes:
        return payload + self._mac(nonce, payload)

    def decrypt(self, nonce: bytes, frame: bytes, _: None, /) -> memoryview:
        view = memoryview(frame)
        payload, mac = view[:-MAC_BYTES], view[-MAC_BYTES:]
        if not hmac.compare_digest(mac, self._mac(nonce, payload)):
            raise InvalidTag
        return payload

    def _mac(self, nonce: bytes, payload: bytes | memoryview) -> bytes:
        mac = self._keyed.copy()
        mac.update(nonce[-8:])  # the frame's number, in eight bytes
        mac.update(payload)
        return mac.digest()[:MAC_BYTES]
