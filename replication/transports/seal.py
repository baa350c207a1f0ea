"""Frames that an attacker can neither read nor forge: AES-256-GCM, with the number of the frame as the nonce.

The numbers count the frames of one direction of one connection, and each direction has a new key from the handshake.
So no nonce is used twice with a key, and a frame is rejected if it was replayed, left out, reordered, altered,
reflected, or copied from another connection. The transport messages of the Noise protocol work in the same way.
"""

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from replication.errors import MalformedMessageError
from replication.transports.handshake import Handshake

MAC_BYTES = 16
"""What a seal adds to a frame: GCM's tag."""

_NONCE_BYTES = 12


class Seal:
    """Numbers the frames of one direction, and seals or opens each. Without a key it does nothing."""

    def __init__(self, key: bytes | None) -> None:
        self._cipher = None if key is None else AESGCM(key)
        self._number = -1
        self.overhead_bytes = 0 if key is None else MAC_BYTES

    def close(self, payload: bytes) -> bytes:
        """Return a frame with this payload."""
        return payload if self._cipher is None else self._cipher.encrypt(self._next_nonce(), payload, None)

    def open(self, frame: bytes) -> bytes:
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
    return Seal(keys.sending), Seal(keys.receiving)
