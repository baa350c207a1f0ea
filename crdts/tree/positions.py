"""Positions order the children of a node. They are bytes that refer to nothing, so they need no tombstones.

A position has one or more *levels*. A level is a *block*, the two bytes that *tag* the replica which began the block,
and a *place* in the block. Blocks and places are fractions. Only its own replica adds places to a block, so series that
replicas add concurrently at one spot do not interleave. Another replica begins a block beside it, or a level deeper.

Two nodes can have one position, as when two copies of one replica each add a child. So siblings are sorted by their
*rank*, in which a *tie-breaker* follows the position: a zero, and the CRC-32 of the node's name. A position between two
such nodes contains the tie-breaker of the first one, before its next level.
"""

import re
from functools import lru_cache
from typing import Any, NamedTuple
from zlib import crc32

from crdts.causality.wire import expect
from crdts.tree.fractions import PATTERN, fraction_between

type Rank = tuple[bytes, str]
"""What sorts a node among its siblings: its position with its tie-breaker, and its name."""

_FIRST = fraction_between(b"", b"")
_LEVEL = re.compile(b"(%s)(..)(%s)(\\x00....)?" % (PATTERN, PATTERN), re.DOTALL)
_POSITION = re.compile(b"%s..%s(?:(?:\\x00....)?%s..%s)*+" % ((PATTERN,) * 4), re.DOTALL)

ANYWHERE = _FIRST + b"\0\0" + _FIRST
"""The position of a parent that has no placement."""


class _Level(NamedTuple):
    block: bytes
    tag: bytes
    place: bytes
    tie_breaker: bytes = b""  # without one, deeper levels come after all nodes at this place


_NO_BOUND = _Level(b"", b"", b"")


def rank_of(position: bytes, node: str) -> Rank:
    """Return the rank of a node at a position."""
    return position + crc32(node.encode()).to_bytes(5), node


def position_between(left: bytes, right: bytes, replica_id: str) -> bytes:
    """Return a replica's position between two neighbours. Pass the bytes of their ranks; empty ones are an end."""
    tag = (crc32(replica_id.encode()) & 0xFFFF).to_bytes(2)
    bounds = [_Level(*parts) for parts in _LEVEL.findall(right)]
    levels = [_Level(*parts) for parts in _LEVEL.findall(left)]
    prefix = b""
    for depth, level in enumerate(levels):
        bound = bounds[depth] if depth < len(bounds) else _NO_BOUND
        if beside := _level_after(level, bound, tag):
            return prefix + beside
        is_tied = bound[:3] == level[:3] and bool(bound.tie_breaker)
        kept = level if is_tied or depth + 1 < len(levels) else level._replace(tie_breaker=b"")
        if kept != bound:  # all that begins like this is before the right neighbour
            bounds = []
        prefix += b"".join(kept)
    return prefix + _level_before(bounds[len(levels)] if len(levels) < len(bounds) else _NO_BOUND, tag)


@lru_cache(maxsize=1024)
def position_after(last: bytes, replica_id: str) -> bytes:
    """Return a replica's position after the last one, or the first position. Most parents ask for the same few."""
    return position_between(last, b"", replica_id)


def _level_after(level: _Level, bound: _Level, tag: bytes) -> bytes:
    """Return a level with a tag between two others; empty if only a deeper one has room."""
    is_one_block = level[:2] == bound[:2]
    if level.tag == tag and not (is_one_block and level.place == bound.place):
        return level.block + tag + fraction_between(level.place, bound.place if is_one_block else b"")
    if level.block != bound.block:
        return fraction_between(level.block, bound.block) + tag + _FIRST
    return b""


def _level_before(bound: _Level, tag: bytes) -> bytes:
    if bound.tag == tag:
        return bound.block + tag + fraction_between(b"", bound.place)
    return fraction_between(b"", bound.block) + tag + _FIRST


def check_position(position: Any) -> None:
    """Reject a decoded value that is not a position."""
    expect(type(position) is bytes and _POSITION.fullmatch(position) is not None, "a position")
