"""The recipe for files: a record has only the SHA-256 of a photo, and the bytes travel through your own storage.

    add ──► outbox/ ──upload──► storage ──fetch──► cache/

The outbox has the only copy of a photo until it is uploaded. The cache can be deleted at any time.
"""

import hashlib
import os
import re
import tempfile
from pathlib import Path
from typing import Protocol

from anyio import to_thread


class Storage(Protocol):
    """The application's storage for one customer, such as a bucket. Both methods raise `OSError` when offline."""

    async def put(self, digest: str, content: bytes) -> None:
        """Store a photo durably. Storing it again is no error."""

    async def get(self, digest: str) -> bytes | None:
        """Return a photo, or None if it has not been uploaded."""


class Photos:
    """The photos of one device."""

    def __init__(self, folder: Path, storage: Storage) -> None:
        self._outbox, self._cache, self._storage = folder / "outbox", folder / "cache", storage
        for each in (self._outbox, self._cache):
            each.mkdir(parents=True, exist_ok=True)

    async def add(self, content: bytes) -> str:
        """Keep a photo for the next upload, and return its hash. Put that into a record only afterwards."""
        digest = hashlib.sha256(content).hexdigest()
        await to_thread.run_sync(_write, self._outbox / digest, content)
        return digest

    def waiting(self) -> set[str]:
        """Return the hashes of the photos that only this device has."""
        return {file.name for file in self._outbox.iterdir() if _is_digest(file.name)}

    async def upload(self) -> None:
        """Empty the outbox. After an error or a kill, the next call uploads the rest."""
        for digest in self.waiting():
            await self._storage.put(digest, await to_thread.run_sync((self._outbox / digest).read_bytes))
            (self._outbox / digest).replace(self._cache / digest)

    async def fetch(self, digest: str) -> bytes | None:
        """Return a photo, or None if its device has not uploaded it yet.

        Raises:
            ValueError: the text is no hash, or the storage has other bytes under it.
            OSError: this device lacks the photo, and is offline.
        """
        if not _is_digest(digest):  # any device can write "../journal.db" into a record
            raise ValueError(f"a photo is named by its SHA-256, not by {digest!r:.100}")
        for folder in (self._outbox, self._cache):  # in this order, because an upload moves the file
            if (content := await to_thread.run_sync(_read, folder / digest)) is not None:
                return content
        content = await self._storage.get(digest)
        if content is not None:
            if hashlib.sha256(content).hexdigest() != digest:
                raise ValueError(f"the storage has other bytes than those of the photo {digest}")
            await to_thread.run_sync(_write, self._cache / digest, content)
        return content


def _is_digest(text: str) -> bool:
    return re.fullmatch("[0-9a-f]{64}", text) is not None


def _read(path: Path) -> bytes | None:
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None


def _write(path: Path, content: bytes) -> None:
    """Write a file durably, and as a whole or not at all."""
    with tempfile.NamedTemporaryFile(dir=path.parent, delete=False) as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    Path(file.name).replace(path)
    if os.name == "posix":  # the new name must survive a power cut too
        folder = os.open(path.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
