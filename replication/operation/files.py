"""`Files`: what `node.files` offers."""

from collections.abc import Iterable
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Any

import anyio

from calliope.errors import JournalError, StorageFullError
from calliope.journal import Journal
from replication.engine.files.file import File, checked_file
from replication.engine.files.folder import Draft
from replication.engine.files.messages import HAS, KEEPS, Check
from replication.errors import ConnectionLostError, FileUnavailableError, QuorumTimeoutError
from replication.keys.arguments import checked_timeout_or_none
from replication.operation.file_arguments import Content, blocks_of, check_size, checked_ids, known_size, opened
from replication.operation.file_upkeep import FileUpkeep
from replication.operation.file_waits import FileWaits


class Files:
    """The files of a node, which its records refer to. Get it from `node.files`."""

    def __init__(self, upkeep: FileUpkeep, waits: FileWaits, journal: Journal, replica_id: str) -> None:
        self._upkeep, self._waits, self._journal, self._replica_id = upkeep, waits, journal, replica_id
        self._exchange, self._stock = upkeep.exchange, upkeep.stock

    async def add(self, source: Content, *, name: str | None = None) -> File:
        """Copy bytes durably to this node, also offline. They are sent once a record has the result.

        Args:
            source: bytes, a path, a binary stream, or an async iterable of bytes.
            name: a name for people. None: the last part of the path, or no name.

        Raises:
            TypeError, ValueError: an argument is invalid, or there are more than 4 GiB.
            OSError: the source cannot be read.
            StorageFullError, StorageError: there is no room, or the disk has failed.
            ReadOnlyJournalError: this node is a reader.

        An error or a cancellation leaves no half file. A complete one may stay until it is collected as unused.
        """
        self._start()
        stock, draft = self._stock, self._stock.folder.draft()
        with self._journal.gate, opened(source, name) as (stream, shown):
            try:
                await self._copy(stream, draft)
                self._upkeep.collector.spare(draft.id)
                await stock.place(draft, is_unsent=stock.owes)
                await self._upkeep.collector.save()
            except BaseException:
                with anyio.CancelScope(shield=True), suppress(JournalError):  # the next start deletes it too
                    await stock.on_disk(draft.drop)
                raise
        return File(draft.id, shown)

    async def fetch(self, file: File, timeout: float | None = None) -> Path:
        """Return the path of the verified bytes, only for reading. Download them if they are not here.

        Args:
            file: a value from a record.
            timeout: how many seconds to wait at most, also for a member that has the file. None: wait as long as bytes
                arrive, and give up if no member that can be reached has the file.

        Raises:
            FileUnavailableError: it cannot be downloaded now. The next call continues with what has arrived.
            StorageError: the disk has failed.

        A cancelled download also keeps what has arrived.
        """
        file_id, seconds = checked_file(file).id, checked_timeout_or_none(timeout)
        deadline = inf if seconds is None else anyio.current_time() + seconds
        self._start()
        if not await self._stock.verify(file_id) and (reason := await self._waits.fetch(file_id, deadline)):
            raise FileUnavailableError(f"the file {file.name or file_id!r:.200} is not on this node: {reason}")
        return self._stock.folder.path / file_id

    def has(self, file: File) -> bool:
        """Return whether a file is on this node. Only `fetch` verifies its bytes."""
        return checked_file(file).id in self._stock.held

    async def missing(self) -> set[str]:
        """Return the ids of the files that records refer to, and that are not on this node."""
        self._start()
        await self._upkeep.catch_up()
        return set(self._stock.missing)

    async def evict(self, files: Iterable[File]) -> None:
        """Delete this node's copies of files. A file stays unless a keeper, such as the hub, verifies its copy now.

        Raises:
            QuorumTimeoutError: no keeper answers. An earlier confirmation is not enough: disks can be lost.
            ValueError: this node keeps all files.

        After an error or a cancellation, some of the copies may already be deleted.
        """
        stock, ids = self._stock, checked_ids(files)
        if self._exchange.keeps:
            raise ValueError("this node keeps all files, and other members rely on that; see keep_files")
        self._start()
        for file_id in ids & stock.held:
            if await self._is_kept(file_id):
                await stock.delete(file_id, lambda each: each not in stock.unsent)

    def _start(self) -> None:
        self._upkeep.check_open()
        self._upkeep.start()

    async def _is_kept(self, file_id: str) -> bool:
        if not (reason := await self._waits.meet_keeper(inf)):
            needed = KEEPS if file_id in self._stock.used else HAS
            try:
                for peer in self._exchange.keepers:
                    if (await peer.ask(Check(file_id))).state & needed:
                        return True
            except ConnectionLostError as error:
                reason = str(error)
            else:
                return False
        raise QuorumTimeoutError(2, {self._replica_id}, [reason])

    async def _copy(self, source: Any, draft: Draft) -> None:
        stock = self._stock
        self._check_room(draft, known_size(source))
        await stock.on_disk(stock.folder.create)
        async for block in blocks_of(source):
            self._check_room(draft, len(block))
            await stock.on_disk(draft.write, block)
        if not draft.size:
            await stock.on_disk(draft.write, b"")

    def _check_room(self, draft: Draft, more: int) -> None:
        size, folder = draft.size + more, self._stock.folder
        check_size(size)
        if self._stock.byte_count + size > self._exchange.puller.quota():
            raise StorageFullError(f"the space has no room for a file of {size:,} bytes; raise its limit")
        with folder.storage_errors():
            if not folder.has_room(more):
                raise StorageFullError(f"{size:,} bytes would take the room in {folder.path} that records need")
