"""`KnownVersions`: the stored versions of the writers of streams, as this process has last read or written them.

A writer that was overtaken decides again. If it read all versions again each time, a stream with many writers would
lose every race against a process that writes to a small stream. So the versions outlast the commits of others:

* The log says which streams those commits have changed. The versions of all other streams are still *current*.
* Of a changed stream, only the writers with a new counter are read again.
* A new writer that follows the journal merges the versions of all others, which takes the square of their number. Its
  next attempt continues that merge.

Invariant: the versions here are stored ones. Staging changes only copies of them.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from calliope.runtime.recent import Recent
from calliope.stores.replica.stream_versions import LONG, StreamVersions, WriterVersion, raise_counters
from calliope.stores.versioned import LogEntry

STREAMS_KNOWN_MAX = 1_024
"""The maximum number of streams whose versions are kept; the others are read again."""


@dataclass(slots=True)
class _Known:
    """One stream.

    Attributes:
        last: its last sequence number.
        writers: the versions of its writers.
        is_current: whether no later commit has changed the stream.
        merged_writers: the versions in the last large merge.
        merged: the result of that merge.
    """

    last: int = 0
    writers: dict[str, WriterVersion] = field(default_factory=dict)
    is_current: bool = True
    merged_writers: dict[str, WriterVersion] = field(default_factory=dict)
    merged: dict[str, int] = field(default_factory=dict)

    def merge(self, names: Iterable[str]) -> dict[str, int]:
        """Return the highest counters in the versions of some writers. The caller must not change them."""
        wanted = {name: self.writers[name] for name in names}
        if not all(name in wanted and _descends(wanted[name], old) for name, old in self.merged_writers.items()):
            self.merged_writers, self.merged = {}, {}
        for name, version in wanted.items():
            if self.merged_writers.get(name) is not version:
                raise_counters(self.merged, _observed(version))
                raise_counters(self.merged, {name: version.counter})
        self.merged_writers = wanted
        return self.merged


@dataclass(slots=True)
class _StagedVersions(StreamVersions):
    """A copy of known versions, in which events may be staged."""

    known: _Known = field(default_factory=_Known)

    def _merge(self, counters: dict[str, int], writers: Iterable[str]) -> None:
        names = list(writers)
        if len(names) >= LONG:  # a small merge is quick, and must not replace the large one
            stored = {name for name in names if self.writers[name] is self.known.writers.get(name)}
            raise_counters(counters, self.known.merge(stored))
            names = [name for name in names if name not in stored]
        StreamVersions._merge(self, counters, names)  # noqa: SLF001 - `super()` fails in a dataclass with slots


class KnownVersions:
    """Keeps versions while other processes write. Used by one thread at a time."""

    def __init__(self) -> None:
        self._streams: Recent[str, _Known] = Recent(STREAMS_KNOWN_MAX)

    def keep(self, stream_id: str, last: int, versions: StreamVersions) -> None:
        """Keep a stream's last sequence number and its versions, which were just read or stored."""
        known = self._streams[stream_id] = self._streams.get(stream_id) or _Known()
        known.last, known.writers, known.is_current = last, dict(versions.writers), True

    def current(self, stream_id: str) -> tuple[int, StreamVersions] | None:
        """Return a stream's last sequence number and a copy of its versions, or None if they may have changed."""
        known = self._streams.get(stream_id)
        if known is None or not known.is_current:
            return None
        writers = dict(known.writers)
        return known.last, StreamVersions(writers) if len(writers) < LONG else _StagedVersions(writers, known=known)

    def writers(self, stream_id: str) -> Mapping[str, WriterVersion]:
        """Return the known versions of a stream. Each is true for its counter, which may be outdated."""
        known = self._streams.get(stream_id)
        return {} if known is None else known.writers

    def note_entries(self, entries: Iterable[LogEntry]) -> None:
        """Note all entries of the commits that this process has not written or completed itself."""
        for entry in entries:
            if entry.kind == "events" and self._streams:
                for change in entry.changes:
                    if (known := self._streams.get(change.stream_id)) is not None:
                        known.is_current = False

    def note_unread_entries(self) -> None:
        """Note that other processes have written more than was read, so any stream may have changed."""
        for known in self._streams.values():
            known.is_current = False

    def forget(self) -> None:
        """Forget everything, because the server may have lost commits. A counter can then be used again."""
        self._streams.clear()


def _observed(version: WriterVersion) -> dict[str, int]:
    assert isinstance(version.observed, dict)  # only SQL stores keep differences
    return version.observed


def _descends(new: WriterVersion, old: WriterVersion) -> bool:
    if new is old:
        return True
    observed = _observed(new)
    return new.counter >= old.counter and all(observed.get(name, 0) >= each for name, each in _observed(old).items())
