"""`Parked`: an event that a follower of a journal could not handle."""

from dataclasses import dataclass, field
from traceback import format_exception
from typing import Any

from calliope.errors import (
    CorruptRecordError,
    EventDecodingError,
    JournalError,
    MissingKeyError,
    MissingUpcasterError,
    UnknownEventTypeError,
    UnreadableEventError,
)
from calliope.events.recorded_event import RecordedEvent
from calliope.personal.redaction import Hide, unhidden, without_text

ERROR_CHARACTERS_MAX = 4_000
"""How much of an error's text is recorded. The text may quote a whole event, and would then not fit into another."""

TRACEBACK_CALLS_MAX = 8
TRACEBACK_CHARACTERS_MAX = 4_000

_UNREADABLE = tuple(
    [
        f"{each.__name__}: "
        for each in (UnknownEventTypeError, MissingUpcasterError, MissingKeyError, EventDecodingError)
    ]
)


@dataclass(frozen=True)
class Parked:
    """A dead letter: an event that a projection, process manager or receptor could not handle.

    Attributes:
        position: the event's position.
        event_type: its stored type name; empty if the record is damaged.
        stream_id: its stream; empty if the record is damaged.
        error: the text of the last error.
        attempts: how often the event was tried.
        follower: the kind and name of the follower that could not handle it, such as `projection:sales`.
        is_retried: whether a retry was requested and has not finished.
        cause: the error itself, in the process where it was raised.
        traceback: where the error was raised, as text.
        is_rebuild: whether a rebuild of a projection failed at the event, which the current view may include.
        process_id: the process that should receive the event; empty if there is none, or it is unknown.
        receiver: the aggregate whose later commands a receptor holds behind this command; empty if it holds none.
        ending: of a workflow, "skip" or "cancel" if that was requested and no worker has carried it out; else empty.
        first_position: of a workflow, where it was parked for the first time; else 0.
    """

    position: int
    event_type: str
    stream_id: str
    error: str
    attempts: int
    follower: str = ""
    is_retried: bool = False
    cause: Exception | None = field(default=None, repr=False, compare=False)
    traceback: str = field(default="", repr=False, compare=False)
    is_rebuild: bool = field(default=False, repr=False, compare=False)
    process_id: str = field(default="", repr=False, compare=False)
    receiver: str = field(default="", repr=False, compare=False)
    ending: str = field(default="", repr=False, compare=False)
    first_position: int = field(default=0, repr=False, compare=False)


def in_words(error: BaseException) -> str:
    """Return the text with which an error is recorded."""
    return storable(f"{type(error).__name__}: {text_of(error)}", ERROR_CHARACTERS_MAX)


def text_of(error: BaseException) -> str:
    """Return the text of an error, even if its `__str__` fails."""
    try:
        return str(error)
    except Exception:
        return "(its text cannot be read)"


def storable(text: str, characters_max: int) -> str:
    """Return the beginning of a text, with escapes for what UTF-8 cannot encode, such as some names of files."""
    beginning = text if len(text) <= characters_max else f"{text[: characters_max - 1]}…"
    return beginning.encode(errors="backslashreplace").decode()


def traceback_of(error: BaseException | None) -> str:
    """Return the traceback of an error as text, without its beginning if it is long."""
    lines = [] if error is None else format_exception(error, limit=-TRACEBACK_CALLS_MAX)
    return storable("".join(lines)[-TRACEBACK_CHARACTERS_MAX:], TRACEBACK_CHARACTERS_MAX)


def parked_at(record: RecordedEvent[Any], error: Exception, attempts: int = 1, hide: Hide = unhidden) -> Parked:
    """Return the description of a record that could not be handled."""
    error = hide(without_text(error, record.data))
    return Parked(record.position, record.type, record.stream_id, in_words(error), attempts, cause=error)


def parked_unread(error: Exception) -> Parked | None:
    """Return the description of a record that could not be read, or None if the error is not about one record."""
    if isinstance(error, UnreadableEventError):
        return Parked(error.position, error.type, error.stream_id, in_words(error), 1, cause=error)
    if isinstance(error, CorruptRecordError) and error.position is not None:
        return Parked(error.position, "", "", in_words(error), 1, cause=error)
    return None


def was_unreadable(recorded_error: str) -> bool:
    """Return whether an error, as `in_words` has recorded it, says that a worker could not decode an event."""
    return recorded_error.startswith(_UNREADABLE)


def ends_run(error: Exception) -> bool:
    """Return whether an error affects the whole journal, and not only one event."""
    return isinstance(error, JournalError) and not isinstance(error, CorruptRecordError)
