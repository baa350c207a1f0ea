"""Make text safe for a terminal."""

import re

_CONTROL = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")


def without_controls(text: str) -> str:
    r"""Return a text with `\u001b` and the like in place of characters that control a terminal or reorder a line.

    Line feeds and tabs stay. If the text is JSON, it keeps its value.
    """
    return text if text.isprintable() else _CONTROL.sub(lambda found: f"\\u{ord(found[0]):04x}", text)
