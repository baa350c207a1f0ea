"""`Inventory`: which items and deletions a document has. Its answers cost the same in a document of any length."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable

from calliope.web.documents.checking import Span, deletions_in
from calliope.web.documents.encoding import encoded_vector
from calliope.web.documents.outlines import outlined


class Spans:
    """A set of ids of items.

    Attributes:
        edges: for each client, the sorted clocks at which its spans start and stop.
    """

    def __init__(self, spans: Iterable[Span] = ()) -> None:
        self.edges: dict[int, list[int]] = {}
        self.add(spans)

    def add(self, spans: Iterable[Span]) -> None:
        """Add spans, which may overlap."""
        for client, start, stop in sorted(spans):
            edges = self.edges.setdefault(client, [])
            low, high = bisect_left(edges, start), bisect_right(edges, stop)
            edges[low:high] = ([] if low % 2 else [start]) + ([] if high % 2 else [stop])

    def covers(self, client: int, start: int, stop: int) -> bool:
        """Return whether the set has a whole span."""
        edges = self.edges.get(client, ())
        index = bisect_right(edges, start)
        return index % 2 == 1 and edges[index] >= stop

    def next_clock(self, client: int) -> int:
        """Return the first clock of a client that the set lacks."""
        edges = self.edges.get(client)
        return edges[1] if edges and not edges[0] else 0

    def state_vector(self) -> bytes:
        """Return how much of each client the set has without a gap."""
        return encoded_vector({client: edges[1] for client, edges in self.edges.items() if not edges[0]})


class Inventory:
    """The ids of the items and deletions in some updates.

    Attributes:
        items: also those that wait for a missing update.
    """

    def __init__(self, *updates: bytes) -> None:
        self.items = Spans()
        self._deleted = Spans()
        self._containers = Spans()
        self._awaited_parents: set[tuple[int, int]] = set()
        self.add(*updates)

    def add(self, *updates: bytes) -> None:
        """Add updates, in any order and however often."""
        for update in updates:
            outline = outlined(update)
            self.items.add(outline.items)
            self._containers.add(outline.containers)
            self._deleted.add(deletions_in(update, outline))
            self._awaited_parents |= outline.parents
        self._awaited_parents = {each for each in self._awaited_parents if not self.items.covers(*each, each[1] + 1)}

    def has(self, update: bytes) -> bool:
        """Return whether an update brings nothing new."""
        outline = outlined(update)
        return all(self.items.covers(*each) for each in outline.items) and all(
            self._deleted.covers(*each) for each in deletions_in(update, outline)
        )

    def is_continued_by(self, update: bytes) -> bool:
        """Return whether an update certainly fits: its items come next, and its parents can have children."""
        outline = outlined(update)
        own = Spans(outline.containers)
        return (
            all(start == self.items.next_clock(client) for client, start, _ in outline.items)
            and not any(clock in outline.clocks.get(client, ()) for client, clock in self._awaited_parents)
            and all(
                own.covers(client, clock, clock + 1) or self._containers.covers(client, clock, clock + 1)
                for client, clock in outline.parents
            )
        )


def items_in(updates: Iterable[bytes]) -> Spans:
    """Return the ids of the items in some updates."""
    return Spans(span for update in updates for span in outlined(update).items)
