"""`Backlog`: the files that a hub lacks and that its devices have offered, and why the hub refuses them.

The hub keeps this as a note in the folder of files. So `hub list` and the metrics need not open the space, and a device
that is switched off stays known as the holder of the only copy. The note serves only reports.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import msgspec

from calliope.stores.replica.record_files import beside
from replication.engine.files.exchange import Exchange
from replication.engine.files.file import size_of
from replication.engine.files.folder import FileFolder
from replication.engine.files.messages import Id

_NOTE = "backlog.json"


class BacklogNote(msgspec.Struct, frozen=True):
    """What is stored of a backlog.

    Attributes:
        holders: the devices that have files which the hub lacks, with those files. Some may have arrived since.
        refusal: why the hub does not take some of them; empty if it would.
    """

    holders: dict[str, set[Id]] = {}
    refusal: str = ""

    @property
    def is_for_lack_of_room(self) -> bool:
        """Whether files are refused because the space or the disk is full."""
        return "is full" in self.refusal


def backlog_of(journal: Path) -> BacklogNote:
    """Return the note of a space. It waits for the disk."""
    return _read(FileFolder(beside(journal)))


def _read(folder: FileFolder) -> BacklogNote:
    with suppress(OSError, msgspec.DecodeError):  # the devices offer their files again when they connect
        return msgspec.json.decode(folder.read_note(_NOTE), type=BacklogNote)
    return BacklogNote()


class Backlog:
    """Keeps the note of an open space up to date.

    Attributes:
        on_refusal: called with the reason when the hub begins to refuse files.
    """

    def __init__(self, exchange: Exchange) -> None:
        self.on_refusal: Callable[[str], object] = lambda _: None
        self._exchange, self._stock = exchange, exchange.stock
        self._stored = BacklogNote()
        self._reported = ""

    async def load(self) -> None:
        """Read the note."""
        self._stored = await self._stock.on_disk(_read, self._stock.folder)
        self._exchange.last_offers = {name: set(ids) for name, ids in self._stored.holders.items()}
        self._reported = self._stored.refusal

    async def update(self) -> None:
        """Report a new refusal, and store what has changed."""
        stock, holders = self._stock, self._exchange.holders()
        note = BacklogNote(holders, max((self._refusal(*each) for each in holders.items()), default=""))
        if note.refusal not in ("", self._reported):
            self.on_refusal(note.refusal)
        # A refusal pauses while the hub tries a failed disk again. That must not repeat the report.
        self._reported = (note.refusal or self._reported) if holders else ""
        if not self._is_covered(note):
            await stock.on_disk(stock.folder.create)
            await stock.on_disk(stock.folder.write_note, _NOTE, msgspec.json.encode(note, order="sorted"))
            self._stored = note

    def _refusal(self, name: str, ids: set[str]) -> str:
        for peer in self._exchange.members:
            if peer.name == name:
                return peer.our_refusal
        return self._exchange.puller.why_not(min(ids, key=size_of))

    def _is_covered(self, note: BacklogNote) -> bool:
        """Return whether the stored note will do. Writing it after each file of a long upload would gain nothing."""
        stored = self._stored
        if (note.refusal, note.holders.keys()) != (stored.refusal, stored.holders.keys()):
            return False
        return all(ids <= stored.holders[name] for name, ids in note.holders.items())
