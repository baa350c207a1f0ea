"""`Seams`: the checksums on both sides of each place where a node began to write, however long ago that was.

A mark file holds a valid mark only while its node is stopped. So if a restored disk image forks a log, both branches
begin with a *seam*: the first entry after a start. Replicas keep the checksums of each seam and of the entry before it.
So two replicas that hold different branches can compare them, even when `Checksums` has dropped the rest.

The seams are stored in a ring buffer of facts, the *pages*. Once the ring is full, a new page replaces the oldest one.
"""

from collections import deque
from collections.abc import Iterator, Mapping

import msgspec

from calliope.stores.versioned import CHECKSUM_BYTES, UNKNOWN
from replication.core.effects import Remember
from replication.core.messages import ChecksumRun

FACT_PREFIX = "seams/"

PAGE_SEAMS = 128
PAGES_MAX = 256


class _Page(msgspec.Struct, frozen=True, array_like=True):
    """A fact: its number in the order of all pages, and for each seam the run that ends with it."""

    number: int
    runs: list[ChecksumRun]


class Seams:
    """Knows the checksums of seams and of the entries before them.

    Args:
        facts: the facts that the journal remembers.
    """

    def __init__(self, facts: Mapping[str, bytes]) -> None:
        stored = [_decode(fact) for name, fact in facts.items() if name.startswith(FACT_PREFIX)]
        self._pages = deque(sorted(stored, key=lambda page: page.number) or [_Page(0, [])])
        # An index of the pages. `run.first` is the number of the entry before the seam.
        self._runs = {(run.log_id, run.first): run for page in self._pages for run in page.runs}
        self._unsaved: set[int] = set()  # the numbers of the pages that must be stored

    def __iter__(self) -> Iterator[ChecksumRun]:
        """Iterate over the seams, oldest first. Each is a run of two checksums."""
        return iter(self._runs.values())

    def of(self, log_id: str, number: int) -> int:
        """Return the checksum of an entry, or `UNKNOWN`."""
        if (run := self._runs.get((log_id, number - 1))) is not None:  # the entry is a seam
            return int.from_bytes(run.checksums[CHECKSUM_BYTES:], "big")
        run = self._runs.get((log_id, number))  # or it is the entry before a seam
        return UNKNOWN if run is None else int.from_bytes(run.checksums[:CHECKSUM_BYTES], "big")

    def learn(self, run: ChecksumRun) -> None:
        """Remember a seam."""
        if (run.log_id, run.first) in self._runs or len(run.checksums) != 2 * CHECKSUM_BYTES:
            return
        if len(self._pages[-1].runs) >= PAGE_SEAMS:
            self._pages.append(_Page(self._pages[-1].number + 1, []))
        while self._pages[0].number <= self._pages[-1].number - PAGES_MAX:
            for oldest in self._pages.popleft().runs:
                self._runs.pop((oldest.log_id, oldest.first), None)
        self._runs[run.log_id, run.first] = run
        self._pages[-1].runs.append(run)
        self._unsaved.add(self._pages[-1].number)

    def take_unsaved(self) -> list[Remember]:
        """Return the facts that have changed since the last call."""
        if not self._unsaved:
            return []
        unsaved, self._unsaved = [page for page in self._pages if page.number in self._unsaved], set()
        return [Remember(f"{FACT_PREFIX}{page.number % PAGES_MAX}", msgspec.msgpack.encode(page)) for page in unsaved]

    def failed(self, remember: Remember) -> bool:
        """Note that a fact could not be stored; return whether it was a page."""
        if not remember.name.startswith(FACT_PREFIX) or remember.fact is None:
            return False
        self._unsaved.add(_decode(remember.fact).number)
        return True


_decode = msgspec.msgpack.Decoder(_Page).decode
