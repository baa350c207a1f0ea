"""Protect the text in a CSV file, so that no spreadsheet runs it as a formula and no terminal as a command.

A spreadsheet computes a cell that starts with =, +, - or @, even after a tab or a carriage return. So `=HYPERLINK(…)`
in a customer's name would run on the reader's machine. An apostrophe before it makes it text. Text that already starts
with apostrophes and such a character gets one more, so that every text is restored unchanged.

A spreadsheet that expects another separator also begins cells within a text: after a semicolon, a tab or a line end
(https://owasp.org/www-community/attacks/CSV_Injection). There the guard is `MARK`. A plain apostrophe would not do: an
import could not tell it from one that belongs to the text of another file. A control character becomes `MARK`, "u" and
its number.
"""

import re

MARK = "'\u2060"
"""An apostrophe and the invisible WORD JOINER."""

_FORMULA = re.compile(r"'*[=+\-@\t\r]")
_GUARDED = re.compile(r"'+[=+\-@\t\r]")

_SIGN = r"[ \xa0\"]*[=+\-@\uff1d\uff0b\uff0d\uff20]"  # with the full-width signs
_CONTROL = r"([\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f]|\r(?!\n)|(?<=')\u2060)"


def _places(separators: str) -> re.Pattern[str]:
    return re.compile(rf"{_CONTROL}|(?:^|(?<=[{separators}]))(?={_SIGN})|^(?=\n)|(?<=;)(?=\t)")


_PLACES, _PLACES_WITH_COMMA = _places(r";\t\n"), _places(r",;\t\n")
_MARKED = re.compile(rf"{MARK}(?:u(00[0-9a-f]{{2}}|2060))?")


def guarded(text: str, delimiter: str = ",") -> str:
    """Return the text in a form that spreadsheets and terminals treat as text, for a file with this delimiter."""
    places = _PLACES if delimiter == "," else _PLACES_WITH_COMMA
    text = f"'{text}" if _FORMULA.match(text) else text
    return places.sub(lambda found: f"{MARK}u{ord(found[1]):04x}" if found[1] else MARK, text)


def unguarded(text: str) -> str:
    """Return the original text; this reverses `guarded`."""
    if MARK in text:
        text = _MARKED.sub(lambda found: chr(int(found[1], 16)) if found[1] else "", text)
    return text[1:] if _GUARDED.match(text) else text
