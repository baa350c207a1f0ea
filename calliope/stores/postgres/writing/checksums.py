"""Lets the server correct the checksum of a row to which it gives a position and a sequence number.

The checksum covers both numbers (`event_rows.py`). But a CRC is linear: flipping a bit of the input always flips the
same bits of the result, and which ones depends only on the length of the input after that bit.
"""

from functools import lru_cache
from zlib import crc32

NUMBER_BITS = 64

_NUMBERS_BYTES = 32
"""The four numbers before a row's attributes and payload. The position is first, and the sequence number second."""


@lru_cache(256)
def checksum_flips(length: int) -> tuple[int, ...]:
    """Return what each bit of the position, and then of the sequence number, flips in a checksum; lowest bit first.

    `length` is the number of bytes in the row's attributes and payload.
    """
    size = _NUMBERS_BYTES + length
    flips = [crc32(bytes(size - 1), crc32(b"\1")) ^ crc32(bytes(size))]
    for _ in range(2 * NUMBER_BITS - 1):
        flips.append((flips[-1] << 1) ^ ((flips[-1] >> 31) * 0x1DB710641))  # one step of CRC-32 backwards
    return tuple(flips)
