"""Prepares an update for pycrdt if an editor has changed half of a character.

An emoji has two UTF-16 units, and so two clocks. An editor that compares texts unit by unit may delete only one, or
insert between them. Yjs then replaces both by U+FFFD. pycrdt keeps the character whole, which shifts the clocks of the
following letters: a compaction would move letters, or store a document that Yjs cannot read.
"""

import re
from collections.abc import Iterator, Sequence

from calliope.web.documents.encoding import Reader, block
from calliope.web.documents.outlines import outlined

_WIDE_IN_UTF8 = re.compile(rb"[\xf0-\xf4][\x80-\xbf]{3}")
_WIDE = re.compile("[\U00010000-\U0010ffff]")


def divided_in(updates: Sequence[bytes]) -> set[tuple[int, int]]:
    """Return the client and the second clock of each character that some updates have and divide."""
    halves: dict[int, set[int]] = {}
    for update in filter(_WIDE_IN_UTF8.search, updates):
        for client, clock, place in outlined(update).wide_texts:
            halves.setdefault(client, set()).update(half for _, half in _halves(Reader(update[place]).text(), clock))
    return {
        (client, clock)
        for update in (updates if halves else ())
        for client, cuts in outlined(update).cuts.items()
        if client in halves
        for clock in halves[client].intersection(cuts)
    }


def with_halves_replaced(updates: Sequence[bytes]) -> Sequence[bytes]:
    """Return updates with two U+FFFD for each character that one of them divides."""
    divided = divided_in(updates)
    return [_replaced(update, divided) for update in updates] if divided else updates


def _halves(text: str, clock: int) -> Iterator[tuple[int, int]]:
    """Yield the index and the second clock of each wide character of a text that begins at a clock."""
    for before, match in enumerate(_WIDE.finditer(text)):
        yield match.start(), clock + match.start() + before + 1


def _replaced(update: bytes, divided: set[tuple[int, int]]) -> bytes:
    pieces, copied = list[bytes](), 0
    for client, clock, place in outlined(update).wide_texts:
        text = Reader(update[place]).text()
        if indexes := [index for index, half in _halves(text, clock) if (client, half) in divided]:
            letters = list(text)
            for index in indexes:
                letters[index] = "\ufffd\ufffd"
            pieces += [update[copied : place.start], block("".join(letters).encode())]
            copied = place.stop
    return b"".join([*pieces, update[copied:]])
