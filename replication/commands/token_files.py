"""The formats of token files and rights files, which people write in an editor.

Neither has comments after a token. Text that looks like one is reported, but keeps its meaning: without it, a token
would reach more keys, or a token that never worked would begin to work. A token that is commented out is withdrawn.
"""

import codecs
import re
from collections.abc import Callable, Iterator
from contextlib import suppress

from replication.http_api.rights import LEVELS, Rights
from replication.http_api.tokens import Token

Warn = Callable[[str], object]
"""Takes a warning. No warning quotes a line, which may be a token."""

_HAS_COMMENT = re.compile(rb"(^|\s)#").search
_IS_COMMENT = re.compile(rb"#+\s").match
"""A generated token can begin with #, but has no space after it."""

_IS_CHANNEL = re.compile(rb"#\S+[/:._-]").fullmatch
"""A prefix such as `#general/`: one word that ends with a separator."""


def without_byte_order_mark(data: bytes) -> bytes:
    """Return the text of a file in UTF-8. Notepad can write a mark in UTF-8 or UTF-16, and PowerShell's `>` does."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        with suppress(UnicodeDecodeError):  # random bytes can begin in the same way
            return data.decode("utf-16").encode()
    return data.removeprefix(codecs.BOM_UTF8)


def second_line(text: bytes) -> int | None:
    """Return the number of the second line that is not blank; None if there is none."""
    numbers = [number for number, line in enumerate(text.splitlines(), 1) if line.strip()]
    return numbers[1] if len(numbers) > 1 else None


def is_commented_out(text: bytes) -> bool:
    """Return whether the only line of a token file is a comment. As a token, it would be easy to guess."""
    return second_line(text) is None and bool(_IS_COMMENT(text.strip()))


def warn_of_more_than_a_token(file: str, text: bytes, warn: Warn) -> None:
    """Warn if a token file has a second line or a comment."""
    if (number := second_line(text)) is not None:
        warn(
            f"{file}, line {number}: a token file has one line. All its lines count as one token, which no client can"
            " send. Remove the other lines; put a second token into a rights file"
        )
        return
    for number, line in enumerate(text.splitlines(), 1):
        if _IS_COMMENT(line.strip()):
            warn(f"{file}, line {number}: this line is a comment, so the file has no token and admits no caller")
        elif _HAS_COMMENT(line.strip(), 1):
            warn(f"{file}, line {number}: a token file has no comments, so the text from # on is a part of the token")


def tokens_with_rights(file: str, text: bytes, warn: Warn) -> Iterator[Token]:
    """Yield the tokens of a rights file.

    Raises:
        ValueError: a line is invalid.
    """
    for number, line in enumerate(text.splitlines(), 1):
        words = line.strip().split(maxsplit=2)
        if not words or words[0].startswith(b"#"):
            continue
        level = next((level for level in LEVELS if level.encode() == words[0]), None)
        if level is None or len(words) < 2:  # the error does not quote the line, which may be a token
            raise ValueError(f"{file}, line {number}: expected read, write or manage, a token, and perhaps a prefix")
        prefix = b"".join(words[2:])
        if _HAS_COMMENT(prefix) and not _IS_CHANNEL(prefix):
            warn(
                f"{file}, line {number}: all text after the token is its prefix, also from # on, so the token reaches"
                " only names that begin with this text. Put a comment on a line of its own"
            )
        try:
            yield Token(words[1], Rights(level, prefix.decode()))
        except ValueError as error:
            raise ValueError(f"{file}, line {number}: {error}") from None
