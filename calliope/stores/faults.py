"""`Faults`: what a store has met on its disk, so that an operator sees it and not only the caller that failed.

Nothing here looks for faults, and nothing changes what the store does.
"""

from typing import Literal

from calliope.errors import CorruptJournalError, StorageFullError

FaultKind = Literal["damage", "full", "io"]

# Fixed sentences, because a probe needs no token, and the text of an error can name paths, streams and keys.
FAULT_TEXTS: dict[FaultKind, str] = {
    "damage": "the journal is damaged: keep it, and restore a backup",
    "full": "the disk was full at the last write: free some room",
    "io": "the last write failed with an I/O error: check the disk, its free room and its quota",
}


class Faults:
    """The faults of one open store. Any thread may use it.

    Attributes:
        is_damaged: whether a read or a write has met damage. Only a restore ends that, and it needs a new store.
        of_last_write: why the last write failed. The store resets it when it has written something again.
    """

    def __init__(self) -> None:
        self.is_damaged = False
        self.of_last_write: FaultKind | None = None

    def note(self, error: BaseException | None) -> None:
        """Remember an error if it shows damage or a full disk."""
        if isinstance(error, CorruptJournalError):
            self.is_damaged = True
        elif isinstance(error, StorageFullError):
            self.of_last_write = "full"

    def has(self, kind: FaultKind) -> bool:
        """Return whether the store has a fault of one kind."""
        return self.is_damaged if kind == "damage" else self.of_last_write == kind

    def __str__(self) -> str:
        return "; ".join(text for kind, text in FAULT_TEXTS.items() if self.has(kind))
