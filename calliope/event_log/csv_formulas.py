"""Protect CSV text that a spreadsheet would run as a formula, by putting an apostrophe before it.

A spreadsheet computes a cell that starts with =, +, - or @, even after a tab or a carriage return. So `=HYPERLINK(…)`
in a customer's name would run on the reader's machine. An apostrophe before it makes it text, and an import removes
this apostrophe. Text that already starts with apostrophes and such a character gets one more, so that every text is
restored unchanged.
"""

import re

_FORMULA = re.compile(r"'*[=+\-@\t\r]")
_GUARDED = re.compile(r"'+[=+\-@\t\r]")


def guarded(text: str) -> str:
    """Return the text in a form that spreadsheets treat as text."""
    return f"'{text}" if _FORMULA.match(text) else text


def unguarded(text: str) -> str:
    """Return the original text; this reverses `guarded`."""
    return text[1:] if _GUARDED.match(text) else text
