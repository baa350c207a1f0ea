"""Converts the errors of NATS servers to errors of this library.

https://github.com/nats-io/nats-server/blob/main/server/errors.json lists the codes of JetStream's errors.
"""

from copy import copy

import msgspec

from calliope.errors import CalliopeError, JournalFormatError, StorageError, StorageFullError
from calliope.stores.retry import UnavailableError

WRONG_LAST_SEQUENCE = frozenset({10071, 10164})
"""The last message on the subject is not the expected one, or another message is just being stored there."""

NO_LEADER = 10008
"""The server belongs to a cluster, and knows no leader of the cluster or of the stream."""

STREAM_NOT_FOUND = 10059

MESSAGE_NOT_FOUND = 10037

STREAM_NAME_IN_USE = 10058

STREAM_EXISTS = frozenset({STREAM_NAME_IN_USE, 10065})
"""A stream with this name, or with one of its subjects, exists with another configuration."""

_FULL = frozenset({10002, 10022, 10023, 10028, 10047, 10054, 10077, 10110, 10111, 10120, 10121, 10122, 10123, 10124})
_NEEDS_MAX_BYTES = 10113
_NO_JETSTREAM = frozenset({10035, 10039, 10076})
_LATER = frozenset({10001, 10003, 10004, 10007, 10008, 10009, 10158, 10167, 10175, 10176, 10210, 10211, 10212})
"""Temporary errors, so the request may be repeated: no leader, too many requests, or a batch that was partly lost."""


class ServerError(msgspec.Struct, frozen=True):
    """An error in an answer of JetStream."""

    code: int = 0
    err_code: int = 0
    description: str = ""

    @property
    def may_be_asked_again(self) -> bool:
        """Whether the same request may succeed a little later."""
        return self.err_code in _LATER or (self.code == 503 and self.err_code not in _FULL | _NO_JETSTREAM)

    def __str__(self) -> str:
        return f"{self.description} ({self.err_code or self.code})"


class NoAnswerError(UnavailableError):
    """No server answered in time.

    Attributes:
        was_sent: whether the request may have reached a server.
        nobody_listens: whether a server reported that nothing listens on the subject.
    """

    def __init__(self, reason: str, *, was_sent: bool, nobody_listens: bool = False) -> None:
        self.was_sent = was_sent
        self.nobody_listens = nobody_listens
        super().__init__(reason)


class NotPermittedError(JournalFormatError):
    """The user may not publish to a subject."""


class MessageTooLargeError(StorageError):
    """A message would exceed the `max_payload` of the server, the account or the user, so it was not sent."""


def too_large(what: str, size: int, max_payload: int, shown: str, *, otherwise: str = "") -> MessageTooLargeError:
    """Return the error for `what`, which needs a message of `size` bytes. `otherwise` is a second remedy."""
    return MessageTooLargeError(
        f"{what} needs {size} bytes, but {shown} accepts only {max_payload} bytes in one message (max_payload);"
        " nothing was written. Raise the max_payload of the server, and that of the account and the user if they"
        f" have one{otherwise and f', or {otherwise}'}"
    )


def after_sending(error: MessageTooLargeError) -> NoAnswerError:
    """Return the error for a message that was sent before the limit was lowered, and so may be stored."""
    return NoAnswerError(f"max_payload was lowered meanwhile: {str(error).partition('; nothing')[0]}", was_sent=True)


def refusal(error: ServerError, shown: str, *, doing: str) -> CalliopeError:
    """Return the error to raise when a server rejected a request. Nothing was written."""
    described = f"{shown}: {error}"
    if error.err_code in _FULL:
        return StorageFullError(f"there is no space left {doing}; nothing was written ({described})")
    if error.err_code in _NO_JETSTREAM:
        return JournalFormatError(f"this user has no JetStream, so there can be no journal ({described})")
    if error.err_code == _NEEDS_MAX_BYTES:
        return StorageError(
            f"the server refused {doing}; nothing was written ({described}). Add the size limit of each of the"
            " journal's three streams to the URL, as in ?max_bytes=1000000000"
        )
    return StorageError(f"the server refused {doing}; nothing was written ({described})")


def translated(error: Exception, shown: str, *, reading: bool = False) -> Exception:
    """Return the error to raise to a caller. Each caller gets a new object, so that they do not share a traceback.

    Args:
        error: the original error.
        shown: the address of the journal, for the message.
        reading: whether the caller only reads, so that nothing can have been written.
    """
    if isinstance(error, CalliopeError):
        return copy(error)
    if isinstance(error, NoAnswerError):
        if error.was_sent and reading:
            return StorageError(f"{shown} does not answer ({error}); nothing was read")
        if error.was_sent:
            return StorageError(
                f"{shown} does not answer ({error}); it is unknown whether the request was written;"
                " you can safely send it again with the same event id"
            )
        return StorageError(f"cannot connect to {shown}; nothing was written: {error}")
    return error
