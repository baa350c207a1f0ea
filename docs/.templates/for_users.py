"""A Griffe extension that keeps the maps of source files out of the reference.

The docstring of a package tells maintainers which file does what, and where to start reading.
Users have no use for that.
"""

import re
from typing import Any

import griffe

FILE = r"[\w/]+\.py\b"


def without_source_files(docstring: str) -> str:
    """Return a docstring without the tables, parentheses and sentences that name a source file."""
    paragraphs: list[str] = []
    for paragraph in docstring.split("\n\n"):
        if re.search(rf"^ *{FILE}  ", paragraph, re.MULTILINE):
            # The sentence that announces the table goes with it.
            paragraphs[-1] = re.sub(r"(?<=\.)\s[^.]*:$", "", paragraphs[-1])
        elif re.search(FILE, paragraph):
            sentences = re.split(r"(?<=\.)\s+", re.sub(rf" \(`{FILE}`\)", "", paragraph))
            paragraphs.append(" ".join(each for each in sentences if not re.search(FILE, each)))
        else:
            paragraphs.append(paragraph)
    return "\n\n".join(filter(None, paragraphs))


class ForUsers(griffe.Extension):
    """Applies `without_source_files` to each module."""

    def on_module_instance(self, *, mod: griffe.Module, **_: Any) -> None:
        """Replace the docstring of a module that Griffe has just read."""
        if mod.docstring:
            mod.docstring.value = without_source_files(mod.docstring.value)
