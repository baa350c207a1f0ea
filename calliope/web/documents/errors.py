"""The errors of documents, and the codes with which their WebSockets close."""

from enum import IntEnum

from calliope.errors import CalliopeError


class DocumentError(CalliopeError):
    """A document cannot be read, changed or restored as requested. Nothing was changed."""


class DocumentDeletedError(DocumentError):
    """The document was deleted. Its name stays closed, because an editor that was offline would bring it back."""


class TooLargeError(DocumentError):
    """A message or a document exceeds its limit."""


class DamagedError(DocumentError):
    """A message or an update is not valid."""


class Code(IntEnum):
    """Why a connection ends. y-websocket connects again unless the code is between 4400 and 4499."""

    FAILED = 1011
    RECONNECT = 1012
    TOO_SLOW = 1013
    EXPIRED = 4001
    DAMAGED = 4400
    FORBIDDEN = 4403
    DELETED = 4410
    TOO_LARGE = 4413
