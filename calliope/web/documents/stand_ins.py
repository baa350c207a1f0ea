"""`StandIns`: hides values from pycrdt while it merges, compacts or undoes.

pycrdt decodes and encodes each value. That shuffles the keys of objects, rounds numbers in JSON, and drops the `meta`
of subdocuments. It keeps texts, so a short text takes the place of each such value. No stand-in is stored or sent.
"""

import re
import secrets

from calliope.web.documents.checking import Form, end_of_value
from calliope.web.documents.encoding import block
from calliope.web.documents.outlines import outlined

_DIGITS = 8
_TEXT_TAG, _NO_OPTIONS = b"\x77", b"\x76\0"


class StandIns:
    """The hidden values of one computation. Equal values get equal stand-ins."""

    def __init__(self) -> None:
        self._mark = b"~" + secrets.token_urlsafe(12).encode()
        self._values: list[tuple[Form, bytes]] = []
        self._stand_ins: dict[tuple[Form, bytes], bytes] = {}

    def hide(self, update: bytes) -> bytes:
        """Return an update with stand-ins for its values."""
        pieces, copied = list[bytes](), 0
        for form, start, stop in outlined(update).values:
            value = form, update[start:stop]
            pieces += [update[copied:start], self._stand_ins.get(value) or self._add(value)]
            copied = stop
        return b"".join([*pieces, update[copied:]])

    def reveal(self, update: bytes) -> bytes:
        """Return a result of pycrdt with the values in place of their stand-ins."""
        pieces, copied = list[bytes](), 0
        while self._values and (start := update.find(self._mark, copied)) >= 0:
            stop = start + len(self._mark) + _DIGITS
            form, value = self._values[int(update[stop - _DIGITS : stop], 16)]
            if form == "subdocument":  # a length precedes the id, and pycrdt writes options of its own after it
                start, stop = start - 1, end_of_value(update, stop)
            else:  # a tag and a length precede a text; JSON has a length and two quotes
                start, stop = start - 2, stop + (form == "json")
            pieces += [update[copied:start], value]
            copied = stop
        return b"".join([*pieces, update[copied:]])

    def blanked(self, text: str) -> str:
        """Return a text with one space for each stand-in. pycrdt shows a hidden embed like letters."""
        return re.sub(re.escape(self._mark.decode()) + "." * _DIGITS, " ", text)

    def _add(self, value: tuple[Form, bytes]) -> bytes:
        text = b"%b%0*x" % (self._mark, _DIGITS, len(self._values))
        if value[0] == "json":
            stand_in = block(b'"%b"' % text)
        else:
            stand_in = _TEXT_TAG + block(text) if value[0] == "plain" else block(text) + _NO_OPTIONS
        self._values.append(value)
        self._stand_ins[value] = stand_in
        return stand_in
