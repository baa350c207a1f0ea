"""Copy a journal into another store, back it up (`backup.py`) and restore it (`restoring.py`).

A copy is resumable and verified, and does not decode the events. Start reading at `copier.py`, which does this:

1. Find the place: how much of the source the target already holds. A note in the target says so; it is a snapshot
   that each batch replaces. The records after the note (all records if there is none) are compared one by one. If the
   target holds anything other than a beginning of the source, copying is refused and nothing is written.
2. Turn pages of the source into requests, and write them in order. Each must continue its stream. So the target is a
   beginning of the source at every moment, even if the process is killed, and a second writer is detected.
3. Copy the snapshots, then the events that were persisted in the meantime. So no copied snapshot includes an event
   that the copy lacks. Later events are left for the next run.
4. Read both journals from the beginning, side by side, and compare them. The checksum covers all events and is the
   same for both.

A copied event keeps its stream, sequence number, type, schema version, time, id, tags, metadata and the bytes of its
payload. Events also keep their order across streams. There are two ways to write them:

    exact.py        the target takes the source's id and positions; this is the rule
    renumbered.py   the target is a new journal: for NATS, for the plain streams of a replica, or on request

Replicated streams are transferred by replication, because a second journal with the same log id would fork its
numbering. So a journal that has replicated streams is refused, unless the caller asks for the plain streams only.
"""

from calliope.copying.backup import back_up
from calliope.copying.copier import copy_journal
from calliope.copying.errors import CopyDiffersError, CopyError, CopyRefusedError
from calliope.copying.manifest import Manifest, SavedJournal
from calliope.copying.restoring import restore
from calliope.copying.summary import CopyProgress, CopySummary

__all__ = [
    "CopyDiffersError",
    "CopyError",
    "CopyProgress",
    "CopyRefusedError",
    "CopySummary",
    "Manifest",
    "SavedJournal",
    "back_up",
    "copy_journal",
    "restore",
]
