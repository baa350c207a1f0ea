"""The copy of a long list or text, until it is used. Most readers want only its content.

The copy changes its class when it is built. A stand-in that forwards each call would slow down every later edit.
"""

from collections.abc import Iterator
from operator import itemgetter
from typing import Any

from crdts.sequences.runs.run import Row, runs_of
from crdts.sequences.runs.sequence import RunSequence


class Unbuilt(RunSequence):
    """Has only the rows of another sequence. When anything else is needed, it becomes a `RunSequence`."""

    __slots__ = ()

    def __init__(self, replica_ids: list[str], other: RunSequence) -> None:
        self.replica_ids, self._rows = replica_ids, (other.rows(), len(other))

    def __len__(self) -> int:
        return self._rows[1]

    def rows(self) -> list[Row]:
        """Return the rows, which other copies may share."""
        return self._rows[0]

    def contents(self) -> Iterator[Any]:
        """Yield the content of the visible runs in document order."""
        return filter(None, map(itemgetter(0), self._rows[0]))

    def __getattr__(self, name: str) -> Any:
        if name.startswith("__"):
            raise AttributeError(name)
        return getattr(_built(self), name)

    def __setattr__(self, name: str, value: Any) -> None:
        object.__setattr__(self if name in ("replica_ids", "_rows") else _built(self), name, value)

    def __reduce_ex__(self, protocol: Any) -> Any:
        return _built(self).__reduce_ex__(protocol)


def _built(sequence: Any) -> Any:
    """Turn an `Unbuilt` into a `RunSequence`."""
    built = RunSequence(sequence.replica_ids, runs_of(sequence.rows()))
    for name in ("_cursor", "_cursor_start", "_directories", "_tree"):
        object.__setattr__(sequence, name, getattr(built, name))
    object.__setattr__(sequence, "__class__", RunSequence)  # only now, so that it is complete if it is interrupted
    del sequence._rows  # noqa: SLF001 - the class of this module
    return sequence
