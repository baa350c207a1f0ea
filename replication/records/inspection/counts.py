"""`KeyCounts`: how many keys a journal has, and how many records in each collection."""

from collections import Counter
from dataclasses import dataclass, field

from calliope.journal import Journal
from replication.keys.names import DOCUMENTS, is_hidden
from replication.records import form
from replication.records.inspection.journal_keys import FoundKey, found_keys


@dataclass
class KeyCounts:
    """What a journal has besides events. It is false if there is nothing.

    Attributes:
        keys: the number of keys that are no records, without those that a node keeps for itself.
        collections: the number of records by collection. A tool cannot tell which of them fit their class.
        document_keys: the number of keys in which Yjs documents are kept.
        unreadable: how many of all these were found to need a type or a release that this program lacks.
        damaged: the keys that no program can read, also deleted ones and those of the node, with the reasons.
    """

    keys: int = 0
    collections: Counter[str] = field(default_factory=Counter)
    document_keys: int = 0
    unreadable: int = 0
    damaged: dict[str, str] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return self.total > 0

    @property
    def total(self) -> int:
        """The number of all keys and records."""
        return self.keys + self.collections.total() + self.document_keys

    def add(self, found: FoundKey) -> None:
        """Count a key."""
        if found.is_damaged:
            self.damaged[found.key] = found.error
        if not found.exists or (is_hidden(found.key, "") and not found.key.startswith(DOCUMENTS)):
            return
        self.unreadable += bool(found.error) and not found.is_damaged
        if found.key.startswith(form.PREFIX):
            self.collections[found.key.removeprefix(form.PREFIX).partition("/")[0]] += 1
        elif found.key.startswith(DOCUMENTS):
            self.document_keys += 1
        else:
            self.keys += 1


async def count_keys(journal: Journal, prefix: str = "", *, decodes_all: bool = False) -> KeyCounts:
    """Count the keys and records of a journal.

    Args:
        journal: an open journal.
        prefix: the beginning of the keys. Records count only if it is empty.
        decodes_all: whether to decode every key, so that `unreadable` and `damaged` are complete.

    Raises:
        JournalError: the journal cannot be read.
    """
    counts = KeyCounts()
    async for found in found_keys(journal, prefix, values=decodes_all, records=False):
        counts.add(found)
    if not prefix:
        async for found in found_keys(journal, form.PREFIX, values=decodes_all):
            counts.add(found)
    return counts
