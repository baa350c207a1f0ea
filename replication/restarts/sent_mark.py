"""`SentMark`: how much of a journal's own log was sent, stored in memory that no restore of a disk resets.

After a restart, the journal does not show whether the disk was restored from a backup. If it was, other replicas may
hold entries that the journal lacks, and their numbers must not be used again. So the node writes the number of its last
entry to a file under /dev/shm before it sends the entry. This file survives the end of the process, however that
happens, but not a restart of the machine. A journal that reaches the mark has lost nothing, so it can continue its log
at once.

The mark counts only for the journal file that it was made for, in the same run of the machine, and if no other start of
a node came between (`CopyCheck`). In every other case nothing is known, for example on a system without /dev/shm.

All journals of a user share one file of at most 1 MiB. Each has a place of 64 bytes in it: the number (8 bytes,
big-endian), and a digest of the number and of everything that must be the same at the next start. Two journals with the
same place overwrite each other's marks. Then one of them begins a new log that it did not need.
"""

import os
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from stat import S_ISREG
from typing import Self

from calliope.stores.files import read_at, write_at

MEMORY = Path("/dev/shm")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
PLACES = 16_384
PLACE_BYTES = 64
NUMBER_BYTES = 8


class SentMark:
    """The mark of one journal file.

    Args:
        path: the file with all marks of this user. It is created if it is missing.
        journal: identifies this journal file in this run of the machine.

    Raises:
        OSError: the file cannot be opened or created, or belongs to another user.
    """

    def __init__(self, path: Path, journal: str) -> None:
        self._journal = journal
        self._offset = int.from_bytes(blake2b(journal.encode()).digest()[:8], "big") % PLACES * PLACE_BYTES
        self._seal = b""
        self._noted = ("", 0)
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
        status = os.fstat(self._descriptor)
        if not S_ISREG(status.st_mode) or status.st_uid != os.geteuid():
            self.close()
            raise PermissionError(f"{path} belongs to another user")

    @classmethod
    def of(cls, journal: Path) -> Self | None:
        """Return the mark of a journal file; None if this system cannot keep one."""
        with suppress(OSError):
            status = journal.stat()
            return cls.named(f"{status.st_dev} {status.st_ino}")
        return None

    @classmethod
    def named(cls, journal: str) -> Self | None:
        """Return the mark of the journal that a text identifies; None if this system cannot keep one."""
        with suppress(OSError, AttributeError):  # Windows has neither the flags nor users
            boot_id = BOOT_ID.read_text().strip()
            if boot_id and MEMORY.is_dir():
                return cls(MEMORY / f"calliope-{os.geteuid()}", f"{boot_id} {journal}")
        return None

    def is_reached(self, seal: bytes, log_id: str, number: int) -> bool:
        """Return whether the journal holds everything that was ever sent of its log.

        Args:
            seal: the seal of the lock file before this start renewed it.
            log_id: the log that the journal wrote last.
            number: the last entry of that log in the journal.
        """
        return reaches(read_at(self._descriptor, PLACE_BYTES, self._offset), self._journal, seal, log_id, number)

    def begin(self, seal: bytes, log_id: str, number: int) -> None:
        """Begin a new mark for the start that wrote `seal`."""
        self._seal = seal
        self._noted = ("", 0)
        self.note(log_id, number)

    def note(self, log_id: str, number: int) -> None:
        """Note that peers can receive entries up to a number from now on."""
        noted_log_id, noted_number = self._noted
        if log_id != noted_log_id or number > noted_number:
            with suppress(OSError):  # the first mark in this part of the file may find no memory left
                write_at(self._descriptor, mark_of(self._journal, self._seal, log_id, number), self._offset)
            self._noted = log_id, number

    def close(self) -> None:
        """Close the file. The mark stays in it."""
        os.close(self._descriptor)


def mark_of(journal: str, seal: bytes, log_id: str, number: int) -> bytes:
    """Return the mark for the last entry of a log, in one start of one journal."""
    counted = number.to_bytes(NUMBER_BYTES, "big")
    said = b"\0".join([counted, journal.encode(), seal, log_id.encode()])
    return counted + blake2b(said, digest_size=PLACE_BYTES - NUMBER_BYTES).digest()


def reaches(mark: bytes, journal: str, seal: bytes, log_id: str, number: int) -> bool:
    """Return whether a mark belongs to this journal, start and log, and counts no entry after a number."""
    marked = int.from_bytes(mark[:NUMBER_BYTES], "big")
    return bool(seal and log_id) and mark == mark_of(journal, seal, log_id, marked) and number >= marked
