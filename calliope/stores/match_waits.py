"""`MatchWaits`: the live readers that wait for records with some tags, types or prefix.

A commit must not look at each of these readers. So each is filed under one condition of its selection: one tag, its
prefix, or its types. A record is compared only with the selections that are filed under one of its own properties.

A commit also hands each reader its records. Otherwise a thousand readers would each search a thousand new records.
"""

from collections.abc import Sequence

import anyio

from calliope.runtime.prefixes import PrefixIndex
from calliope.stores.record import Selection, StoredRecord


class MatchWait:
    """The wait of all readers with one selection for the next commit that has a matching record.

    Attributes:
        selection: the records that they wait for.
        ended: set when the wait ends.
        reader_count: how many readers share it.
        passed: after its end, the position through which no record has matched; None before.
        records: after its end, all matching records after `passed`, through the position `through`.
        through: see `records`.
    """

    __slots__ = ("ended", "passed", "reader_count", "records", "selection", "through")

    def __init__(self, selection: Selection) -> None:
        self.selection = selection
        self.ended = anyio.Event()
        self.reader_count = 0
        self.passed: int | None = None
        self.records: list[StoredRecord] = []
        self.through = 0


class MatchWaits:
    """The waits that have not ended. It is false if there is none."""

    def __init__(self) -> None:
        self._waits: dict[Selection, MatchWait] = {}
        self._by_tag: dict[str, set[MatchWait]] = {}
        self._by_type: dict[str, set[MatchWait]] = {}
        self._by_prefix = PrefixIndex[MatchWait]()

    def __bool__(self) -> bool:
        return bool(self._waits)

    def join(self, selection: Selection) -> MatchWait:
        """Return the wait for a selection that has tags, types or a prefix. Call `leave` afterwards."""
        wait = self._waits.get(selection)
        if wait is None:
            wait = self._waits[selection] = MatchWait(selection)
            self._file(wait)
        wait.reader_count += 1
        return wait

    def leave(self, wait: MatchWait) -> None:
        """Note that a reader no longer waits. The last one removes the wait."""
        wait.reader_count -= 1
        if not wait.reader_count and wait.passed is None:
            self._remove(wait)

    def publish(self, records: Sequence[StoredRecord], after: int) -> None:
        """End the waits that match one of the records, which directly follow a position."""
        matched: list[MatchWait] = []
        for record in records:
            for wait in self._candidates(record):
                if wait.selection.matches(record):
                    if not wait.records:
                        matched.append(wait)
                    wait.records.append(record)
        for wait in matched:
            self._end(wait, after, records[-1].position)

    def end_all(self, position: int) -> None:
        """End all waits without records. No record has matched through a position."""
        for wait in list(self._waits.values()):
            self._end(wait, position, position)

    def _candidates(self, record: StoredRecord) -> set[MatchWait]:
        candidates = set(self._by_prefix.of(record.stream_id))
        if record.type.name in self._by_type:
            candidates |= self._by_type[record.type.name]
        for tag in record.attributes.tags:
            if tag in self._by_tag:
                candidates |= self._by_tag[tag]
        return candidates

    def _file(self, wait: MatchWait) -> None:
        """File a wait under the condition that the fewest other waits have.

        Feeds with the tags "shop" and "user:7" then wait for their users, and a record with "shop" meets few of them.
        """
        selection = wait.selection
        choices = [(len(self._by_tag.get(tag, ())), 0, tag) for tag in selection.tags]
        if selection.prefix:
            choices.append((self._by_prefix.count(selection.prefix), 1, ""))
        if selection.types:
            choices.append((max([len(self._by_type.get(name, ())) for name in selection.types]), 2, ""))
        match min(choices):
            case (_, 0, tag):
                self._by_tag.setdefault(tag, set()).add(wait)
            case (_, 1, _):
                self._by_prefix.add(selection.prefix, wait)
            case _:  # a record needs only one of the types, so the wait is filed under each
                for name in selection.types:
                    self._by_type.setdefault(name, set()).add(wait)

    def _end(self, wait: MatchWait, passed: int, through: int) -> None:
        self._remove(wait)
        wait.passed, wait.through = passed, through
        wait.ended.set()

    def _remove(self, wait: MatchWait) -> None:
        selection = wait.selection
        del self._waits[selection]
        self._by_prefix.discard(selection.prefix, wait)
        for index, names in ((self._by_tag, selection.tags), (self._by_type, selection.types)):
            for name in names:
                if name in index:
                    index[name].discard(wait)
                    if not index[name]:
                        del index[name]
