"""The messages of y-websocket (https://github.com/yjs/y-protocols/blob/master/PROTOCOL.md)."""

import logging
from collections.abc import Collection
from enum import Enum
from functools import lru_cache
from typing import NamedTuple

from calliope.web.documents.encoding import NUMBER_MAX, Reader, block, number
from calliope.web.documents.errors import DamagedError, TooLargeError

MESSAGE_BYTES_MAX = 40 * 1024 * 1024
"""The largest message of a client. It exceeds the largest document, because all offline changes come as one message."""

QUESTION_BYTES_MAX = 8 * 1024 * 1024
"""The largest state vector of a client. Presences that are larger than this together are left out unread."""

PRESENCE_BYTES_MAX = 64 * 1024
"""The largest presence of one client, as JSON. A larger one is left out."""

ABSENT = b"null"

HOCUSPOCUS = "@hocuspocus/provider speaks another protocol; connect with the WebsocketProvider of y-websocket"

_log = logging.getLogger("calliope.web.documents")


class Kind(Enum):
    """The kinds of messages, each with its first bytes."""

    ASK = b"\0\0"
    ANSWER = b"\0\1"
    UPDATE = b"\0\2"
    PRESENCE = b"\1"
    DENIED = b"\2\0"
    ASK_PRESENCE = b"\3"


class Presence(NamedTuple):
    """What one client shows of itself, such as a name and a cursor. Yjs calls this awareness.

    Attributes:
        client: the id of the client.
        clock: grows with each change.
        state: JSON; `ABSENT` after the client has left.
    """

    client: int
    clock: int
    state: bytes


def message(kind: Kind, content: bytes) -> bytes:
    """Return an encoded message."""
    return kind.value + block(content)


def parsed(data: bytes | str) -> tuple[Kind, bytes]:
    """Return the kind and the content of a message.

    Raises:
        DamagedError, TooLargeError: the message is not valid.
    """
    if isinstance(data, str):
        raise DamagedError("it is text, but y-websocket sends bytes")
    limit = QUESTION_BYTES_MAX if data.startswith(Kind.ASK.value) else MESSAGE_BYTES_MAX
    if len(data) > limit:
        raise TooLargeError(f"a message may have at most {limit} bytes, not {len(data)}")
    try:
        return _parsed(data)
    except DamagedError:
        if is_from_hocuspocus(data):
            raise DamagedError(HOCUSPOCUS) from None
        raise


def is_from_hocuspocus(data: bytes) -> bool:
    """Return whether a message is the name of a document, followed by a token, a question or a presence."""
    reader = Reader(data)
    try:
        name = reader.text()
    except DamagedError:
        return False
    return name[:1] >= " " and data.startswith((b"\2\0", b"\0\0", b"\1"), reader.index)


def _parsed(data: bytes) -> tuple[Kind, bytes]:
    for kind in Kind:
        if data.startswith(kind.value):
            reader = Reader(data[len(kind.value) :])
            content = b"" if kind is Kind.ASK_PRESENCE else reader.block()
            reader.end()
            return kind, content
    raise DamagedError(f"no message of y-websocket begins with {data[:2]!r}")


def encoded_presences(presences: Collection[Presence]) -> bytes:
    """Return the content of a message about presence."""
    return number(len(presences)) + b"".join(
        number(each.client) + number(each.clock) + block(each.state) for each in presences
    )


def presences_in(content: bytes) -> list[Presence]:
    """Return the presences in the content of a message. An unusable one is left out: it must not stop the saving.

    Raises:
        DamagedError: the content is not a list of presences.
    """
    if len(content) > QUESTION_BYTES_MAX:
        _report_once(f"it has more than {PRESENCE_BYTES_MAX} bytes")
        return []
    reader, found = Reader(content), []
    for _ in range(reader.number()):
        client, clock, state = reader.number(), reader.number(NUMBER_MAX // 2), reader.block().strip()
        try:
            _check_state(state)
        except (DamagedError, TooLargeError) as error:
            _report_once(str(error))
        else:
            found.append(Presence(client, clock, state))
    reader.end()
    return found


def _check_state(state: bytes) -> None:
    if len(state) > PRESENCE_BYTES_MAX:
        raise TooLargeError(f"it has more than {PRESENCE_BYTES_MAX} bytes")
    if state != ABSENT and not state.startswith(b"{"):  # editors read its fields without a check
        raise DamagedError("it is neither an object nor null")
    Reader(block(state)).json()


@lru_cache(maxsize=16)
def _report_once(reason: str) -> None:
    _log.warning("a presence is not shown to other editors, because %s; this is reported once", reason)
