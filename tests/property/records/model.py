"""What the records are after some writes, by the rules of the manual and without any CRDT.

A value has its place: a field, or an entry of a dict. Items of lists and characters of texts are never used twice.
"""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import partial
from itertools import combinations, takewhile
from operator import is_not
from typing import Annotated, Any

from crdts import PNCounter, Text, VersionVector
from replication.records import StoredAs


@dataclass
class OldPart:
    name: int = 0


@dataclass
class Old:
    site: int = 0
    score: int = 0
    part: OldPart = field(default_factory=OldPart)
    checks: dict[str, int] = field(default_factory=dict)
    tags: set[int] = field(default_factory=set)
    steps: list[int] = field(default_factory=list)
    notes: Annotated[str, Text] = ""
    visits: Annotated[int, PNCounter] = 0


@dataclass
class NewPart:
    name: int = 0
    size: int = 0


@dataclass
class New:
    """It renames `site`, drops `score`, and adds a value, a set, and a field of the nested object."""

    place: Annotated[int, StoredAs("site")] = 0
    rank: int = 0
    part: NewPart = field(default_factory=NewPart)
    checks: dict[str, int] = field(default_factory=dict)
    tags: set[int] = field(default_factory=set)
    labels: set[int] = field(default_factory=set)
    steps: list[int] = field(default_factory=list)
    notes: Annotated[str, Text] = ""
    visits: Annotated[int, PNCounter] = 0


@dataclass
class Write:
    """An acknowledged call.

    Attributes:
        seen: the entries that its node had when it read the record.
        assigned: values by their places; None removes an entry. That of "part" has the fields that were ever stored.
        added, removed: pairs of a field and an element, item or character.
        orders: the lists and texts as the writer left them.
        event: what its transaction has persisted, if anything.
    """

    kind: str
    record_id: str
    writer: str
    seen: VersionVector
    log_id: str = ""
    number: int = 0
    assigned: dict[str, Any] = field(default_factory=dict)
    added: set[tuple[str, Any]] = field(default_factory=set)
    removed: set[tuple[str, Any]] = field(default_factory=set)
    orders: dict[str, list[Any]] = field(default_factory=dict)
    counted: int = 0
    may_be_lost: bool = False
    is_chosen: bool = False
    event: str = ""

    def is_in(self, entries: VersionVector) -> bool:
        return entries[self.log_id] >= self.number


class History:
    """The writes of one record, in the order of their times."""

    def __init__(self, writes: list[Write]) -> None:
        chosen = sorted((each for each in writes if each.is_chosen), key=lambda each: each.log_id)  # all at the time 0
        self.writes = chosen + [each for each in writes if not each.is_chosen]

    def rivals(self, place: str) -> list[Any]:
        """Return the values of a place that no later write has seen, the latest first."""
        writes = [write for write in self.writes if place in write.assigned]
        return [each.assigned[place] for each in writes[::-1] if not any(each.is_in(other.seen) for other in writes)]

    def value(self, place: str, default: Any = 0) -> Any:
        return [*self.rivals(place), default][0]

    def elements(self, name: str) -> set[Any]:
        """Return the elements with an addition that no removal has seen."""
        return {
            pair[1]
            for write in self.writes
            for pair in write.added
            if pair[0] == name and not any(pair in other.removed and write.is_in(other.seen) for other in self.writes)
        }

    def is_in_order(self, name: str, items: Iterable[Any]) -> bool:
        """Return whether no writer has seen two of the items in the other order."""
        backwards = set(combinations([*items][::-1], 2))
        return all(backwards.isdisjoint(combinations(write.orders.get(name, ()), 2)) for write in self.writes)

    def conflicts(self, kind: type) -> dict[str, int]:
        """Return how many writes each contested place has, by the name that a class gives it."""
        names = {"site": "site", "score": "score"} if kind is Old else {"site": "place", "rank": "rank"}
        names |= {place: place for place in ("part", *self._entries())}
        is_value = partial(is_not, None)  # a removal ends the conflicts of earlier writes
        rivals = {name: [*takewhile(is_value, self.rivals(place))] for place, name in names.items()}
        contested = {name: len(values) for name, values in rivals.items() if any(each != values[0] for each in values)}
        insertions = [write for write in self.writes if write.is_chosen]
        filled = Counter(name for write in insertions for name in {name for name, _ in write.added})
        filled["visits"] = sum(write.counted != 0 for write in insertions)
        return contested | {name: filled[name] for name in ("steps", "notes", "visits") if filled[name] > 1}

    def record(self, kind: type) -> Old | New:
        """Return the record as a class shows it, with its list and text sorted."""
        part = self.value("part")
        shared = {
            "checks": {place[7:-1]: self.value(place) for place in self._entries() if self.value(place) is not None},
            "tags": self.elements("tags"),
            "steps": sorted(self.elements("steps")),
            "notes": "".join(sorted(self.elements("notes"))),
            "visits": sum(write.counted for write in self.writes),
        }
        if kind is Old:
            return Old(self.value("site"), self.value("score"), OldPart(part["name"]), **shared)
        return New(self.value("site"), self.value("rank"), NewPart(**part), labels=self.elements("labels"), **shared)

    def _entries(self) -> set[str]:
        return {place for write in self.writes for place in write.assigned if place.startswith("checks[")}


def histories(writes: Iterable[Write], entries: VersionVector) -> dict[str, History]:
    """Return the records that a node with some entries shows. A deletion or insertion clears what it has seen."""
    held = [write for write in writes if write.is_in(entries)]
    clearing = [write for write in held if write.kind != "edit"]
    left = [w for w in held if not any(w.record_id == each.record_id and w.is_in(each.seen) for each in clearing)]
    ids = {write.record_id for write in left if write.kind == "insert"}
    return {each: History([write for write in left if write.record_id == each]) for each in sorted(ids)}
