"""`Registry`: the spaces and devices of a hub. Any process can change them, whether the hub runs or not."""

import logging
import os
import re
import secrets
import sqlite3
import time
from collections.abc import Callable
from pathlib import Path
from typing import Self

import anyio
import anyio.to_thread

from replication.errors import SpaceError
from replication.spaces.folder import Folder
from replication.spaces.nodes import HUB_ID
from replication.spaces.restores import REGISTRY_REMEDY, note_folder, settle_if_new, unsettle_all, unsettle_if_lost
from replication.spaces.tables import Device, DeviceRow, SpaceSummary, Tables

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}")
"""The names of spaces and devices. They need no escaping in URLs, shells or logs."""

CONFIRMING_SECONDS = 120.0
"""How long a change waits for the hub. A deleted space first lets its jobs end."""

_log = logging.getLogger("calliope.hub")


class Registry:
    """The spaces and devices in the folder of a hub. Open it with `Registry.open`, or use `Hub.registry`.

    A method returns when its change is durable, and a running hub has applied it. It raises `TimeoutError` if the hub
    does not confirm that in time; the change stays stored. After a cancellation, the whole change is stored or nothing.
    A name that is not 1 to 100 letters, digits, ".", "_" and "-" raises `ValueError`.
    """

    def __init__(self, folder: Folder, *, create: bool) -> None:
        self.folder = folder
        self.tables = Tables(folder.registry)
        self.on_change: Callable[[], None] = lambda: None
        self._create = create

    @classmethod
    def open(cls, folder: str | os.PathLike[str], *, create: bool = True) -> Self:
        """Return the registry in the folder of a hub. Enter it with `async with`.

        Args:
            folder: the folder.
            create: whether to create a missing registry. Otherwise entering raises `SpaceError`, as it always does if
                the folder has journals of spaces but no registry.
        """
        if not isinstance(folder, str | os.PathLike):
            raise TypeError(f"folder must be a path, not {folder!r:.100}")
        if not os.fspath(folder):
            raise ValueError("folder must be a path, not an empty text")
        return cls(Folder(Path(folder).absolute()), create=create)

    async def __aenter__(self) -> Self:
        if await anyio.to_thread.run_sync(self.folder.has_lost_registry):
            raise SpaceError(
                f"the registry {self.folder.registry} is missing or empty, but the folder has journals of spaces;"
                " nothing was changed. Restore the registry. Without a backup, keep this folder and begin a new one"
            )
        if self._create:
            await anyio.to_thread.run_sync(self.folder.create)
        elif not self.folder.registry.exists():
            raise SpaceError(f"{self.folder.path} is not the folder of a hub: it has no registry")
        await self.tables.open()
        try:
            if await self.tables.transaction(lambda connection: note_folder(connection, self.folder)):
                _log.warning("%s looks restored or copied: %s", self.folder.registry, REGISTRY_REMEDY)
        except BaseException:
            await self.tables.aclose()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.tables.aclose()

    async def add_space(self, space: str) -> None:
        """Add a space. Its files are created when it is first used.

        Raises:
            SpaceError: the space exists, or was deleted. The name of a deleted space cannot be used again.
        """
        checked_name("space", space)

        def add(connection: sqlite3.Connection) -> None:
            if found := connection.execute("SELECT is_deleted FROM spaces WHERE name = ?", (space,)).fetchone():
                why = "was deleted, and its old devices could bring its data back" if found[0] else "exists already"
                raise SpaceError(f"the space {space!r} {why}; choose another name")
            connection.execute("INSERT INTO spaces (name, id) VALUES (?, ?)", (space, secrets.token_hex(12)))
            unsettle_if_lost(connection, _id_of(connection, space))

        await self.tables.transaction(add)

    async def add_device(self, space: str, device: str, *, reader: bool = False) -> str:
        """Admit a device to a space, and return its secret. The secret is valid only for this space and this name.

        Args:
            space: the space.
            device: the `replica_id` of the device.
            reader: whether it may only read. It then opens its journal with `Reader.open`.

        Raises:
            SpaceError: the space is unknown, or it has or had a device with this name.
        """
        if checked_name("device", device) == HUB_ID:
            raise ValueError(f"device must not be {HUB_ID!r}, which is the replica id of the hub")
        if not isinstance(reader, bool):
            raise TypeError(f"reader must be True or False, not {reader!r:.100}")
        secret = secrets.token_hex(32)

        def add(connection: sqlite3.Connection) -> None:
            row = _id_of(connection, space), device, secret, reader
            if not connection.execute("INSERT OR IGNORE INTO devices VALUES (?, ?, ?, ?, 0, NULL)", row).rowcount:
                raise SpaceError(f"the space {space!r} has or had a device {device!r}; choose another name")
            settle_if_new(connection, row[0], device)

        await self.tables.transaction(add)
        return secret

    async def revoke(self, space: str, device: str) -> None:
        """Disconnect a device, and refuse it for ever. Its writes that have arrived stay. It keeps what it has read.

        Raises:
            SpaceError: the space or the device is unknown.
        """
        checked_name("device", device)

        def revoke(connection: sqlite3.Connection, space_id: str) -> None:
            query = "UPDATE devices SET is_revoked = 1 WHERE space = ? AND name = ?"
            if not connection.execute(query, (space_id, device)).rowcount:
                raise SpaceError(f"the space {space!r} has no device {device!r}")
            connection.execute("UPDATE spaces SET due = 0 WHERE id = ?", (space_id,))  # to remove the member

        await self._change(space, revoke)

    async def note_restore(self, space: str | None = None) -> None:
        """Tell the hub of a restore that its files do not show, such as that of a disk image. None means all spaces.

        Each writing device may then bring back, once, removals and the writes of removed devices.

        Raises:
            SpaceError: the space is unknown.
        """

        def note(connection: sqlite3.Connection) -> None:
            if space is not None:
                unsettle_all(connection, _id_of(connection, space))
                return
            connection.execute("UPDATE folder SET noted_at = ?", (time.time(),))
            for (space_id,) in connection.execute("SELECT id FROM spaces WHERE NOT is_deleted").fetchall():
                unsettle_all(connection, space_id)

        await self.tables.transaction(note)
        _log.warning("after a restore: %s", REGISTRY_REMEDY)

    async def new_token(self, space: str) -> str:
        """Return a new token for the HTTP API and the web page of a space. The earlier token and its feeds end.

        Raises:
            SpaceError: the space is unknown.
        """
        token = secrets.token_hex(32)
        query = "UPDATE spaces SET token = ? WHERE id = ?"
        await self._change(space, lambda connection, space_id: connection.execute(query, (token, space_id)))
        return token

    async def delete_space(self, space: str) -> None:
        """Disconnect the devices of a space, and delete its secrets and files. The devices keep their copies.

        Raises:
            SpaceError: the space is unknown.
        """

        def delete(connection: sqlite3.Connection, space_id: str) -> None:
            for table in ("devices", "restores", "settled"):
                connection.execute(f"DELETE FROM {table} WHERE space = ?", (space_id,))
            connection.execute("UPDATE spaces SET is_deleted = 1, token = NULL, due = NULL WHERE id = ?", (space_id,))

        await self._change(space, delete, without_hub=self.folder.erase)

    async def spaces(self) -> list[SpaceSummary]:
        """Return the spaces, in the order of their names."""
        count = "SELECT count(*) FROM devices WHERE space = id AND NOT is_revoked AND fence IS NULL"
        rows = await self.tables.rows(f"SELECT name, id, ({count}) FROM spaces WHERE NOT is_deleted ORDER BY name")
        folder = self.folder
        return await anyio.to_thread.run_sync(
            lambda: [SpaceSummary(name, folder.journal(id_), folder.file_bytes(id_), n) for name, id_, n in rows]
        )

    async def devices(self, space: str) -> list[Device]:
        """Return the devices that a space has or had, in the order of their names.

        Raises:
            SpaceError: the space is unknown.
        """
        space_id = await self.tables.transaction(lambda connection: _id_of(connection, space))
        rows = await self.tables.rows("SELECT * FROM devices WHERE space = ? ORDER BY name", space_id)
        return [
            Device(row.name, bool(row.is_reader), "revoked" if row.is_revoked else "left" if row.fence else "admitted")
            for row in [DeviceRow(*values) for values in rows]
        ]

    async def _change(
        self,
        space: str,
        change: Callable[[sqlite3.Connection, str], object],
        without_hub: Callable[[str], None] = lambda space_id: None,
    ) -> None:
        """Store a change of a space, and wait until the hub has applied it, if one runs."""

        def store(connection: sqlite3.Connection) -> tuple[str, int | None]:
            space_id = _id_of(connection, space)
            change(connection, space_id)
            return space_id, connection.execute("INSERT INTO changes (space) VALUES (?)", (space_id,)).lastrowid

        space_id, number = await self.tables.transaction(store)
        self.on_change()
        await anyio.to_thread.run_sync(self.folder.note_change, number or 0)
        with anyio.move_on_after(CONFIRMING_SECONDS):
            while await self.tables.rows("SELECT 1 FROM changes WHERE number = ?", number):
                if not self.folder.has_hub():  # the row stays for the next hub, in case this process is killed now
                    return await anyio.to_thread.run_sync(without_hub, space_id)
                await anyio.sleep(0.02)
            return None
        raise TimeoutError(f"the change of the space {space!r} is stored, but the hub has not applied it; see its log")


def checked_name(what: str, name: str) -> str:
    """Return the name of a space or device.

    Raises:
        TypeError, ValueError: it is not a valid name.
    """
    if not isinstance(name, str):
        raise TypeError(f"{what} must be a str, not {name!r:.100}")
    if not NAME.fullmatch(name):
        expected = "1 to 100 letters, digits, '.', '_' and '-', and begin with a letter or digit"
        raise ValueError(f"{what} must have {expected}, not {name!r:.120}")
    return name


def _id_of(connection: sqlite3.Connection, space: str) -> str:
    query = "SELECT id FROM spaces WHERE name = ? AND NOT is_deleted"
    if found := connection.execute(query, (checked_name("space", space),)).fetchone():
        return str(found[0])
    raise SpaceError(f"there is no space {space!r}")
