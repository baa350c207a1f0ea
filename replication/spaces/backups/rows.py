"""What backups and moves read and write in the registry. Each function runs in a transaction."""

import sqlite3
from dataclasses import astuple

from replication.errors import SpaceError
from replication.spaces.backups.manifest import Content, SavedSpace
from replication.spaces.restores import unsettle_members
from replication.spaces.tables import ARRIVING, MOVED, PLACED, SPACES, DeviceRow, SpaceRow, set_detail

_REPLACING = ". To replace it, move it out into a spare folder, then move this one in with anyway (--anyway)"


def known(connection: sqlite3.Connection, space_id: str) -> SpaceRow:
    """Return a space that the registry has or had."""
    return SpaceRow(*connection.execute(f"{SPACES} WHERE id = ?", (space_id,)).fetchone())


def read(connection: sqlite3.Connection, space_id: str, content: Content) -> SavedSpace:
    """Return all that the registry knows of a space."""

    def select(columns: str, table: str) -> sqlite3.Cursor:
        return connection.execute(f"SELECT {columns} FROM {table} WHERE space = ?", (space_id,))

    row = known(connection, space_id)
    return SavedSpace(
        name=row.name,
        id=row.id,
        is_deleted=bool(row.is_deleted),
        token=row.token,
        earlier_tokens=row.earlier_tokens,
        bytes_max=row.bytes_max,
        has_moved=row.pause == MOVED,
        move_count=row.move_count,
        restored_at=select("max(noted_at)", "restores").fetchone()[0],
        devices=[
            DeviceRow(space_id, name, secret, bool(is_reader), bool(is_revoked), fence)
            for _, name, secret, is_reader, is_revoked, fence in select("*", "devices")
        ],
        settled=[name for (name,) in select("name", "settled")],
        seen_at=dict(select("name, seen_at", "sightings")),
        content=Content() if row.is_deleted else content,
    )


def write(connection: sqlite3.Connection, saved: SavedSpace, reason: str) -> None:
    """Store a saved space in place of all that the registry knows of it. It is paused for a reason."""
    for table in ("devices", "restores", "settled", "sightings"):
        connection.execute(f"DELETE FROM {table} WHERE space = ?", (saved.id,))
    space = saved.name, saved.id, saved.is_deleted, saved.token
    connection.execute("REPLACE INTO spaces (name, id, is_deleted, token) VALUES (?, ?, ?, ?)", space)
    details = saved.id, saved.earlier_tokens, saved.bytes_max, reason, saved.move_count
    connection.execute("REPLACE INTO details VALUES (?, ?, ?, ?, ?)", details)
    connection.executemany("INSERT INTO devices VALUES (?, ?, ?, ?, ?, ?)", map(astuple, saved.devices))
    connection.executemany("INSERT INTO settled VALUES (?, ?)", [(saved.id, name) for name in saved.settled])
    sightings = [(saved.id, *each) for each in saved.seen_at.items()]
    connection.executemany("INSERT INTO sightings (space, name, seen_at) VALUES (?, ?, ?)", sightings)
    if saved.restored_at is not None:
        connection.execute("INSERT INTO restores VALUES (?, ?)", (saved.id, saved.restored_at))


def counterpart(connection: sqlite3.Connection, saved: SavedSpace) -> SpaceRow | None:
    """Return the row of a saved space, if there is one. Raise `SpaceError` if another space has its name."""
    found = connection.execute(f"{SPACES} WHERE name = ?", (saved.name,)).fetchone()
    if found and found[1] != saved.id:
        raise SpaceError(f"this hub has or had another space with the name {saved.name!r}; use another hub's folder")
    return SpaceRow(*found) if found else None


def check_may_arrive(connection: sqlite3.Connection, saved: SavedSpace, *, anyway: bool) -> bool:
    """Raise `SpaceError` if a move would replace a space that is in use, or bring back an outdated or deleted one.

    Return whether it undoes a move out of this hub. With `anyway`, the caller means to undo the last one.
    """
    if (row := counterpart(connection, saved)) is None:
        return False
    if row.pause not in (MOVED, ARRIVING):
        why = "was deleted on this hub" if row.is_deleted else "is on this hub already"
        raise SpaceError(f"the space {saved.name!r} {why}; nothing was changed{'' if row.is_deleted else _REPLACING}")
    if row.move_count > saved.move_count and not anyway:
        raise SpaceError(f"the space {saved.name!r} has moved again since; use the folder of its last move")
    return row.move_count > saved.move_count if anyway else (row.pause, row.move_count) == (MOVED, saved.move_count)


def pause(connection: sqlite3.Connection, space_id: str, reason: str) -> None:
    """Keep a space from opening."""
    connection.execute("UPDATE spaces SET due = NULL WHERE id = ?", (space_id,))
    set_detail(connection, space_id, "pause", reason)


def resume(connection: sqlite3.Connection, space_id: str) -> None:
    """Let a paused space open at once, so that the hub finds its timers."""
    set_detail(connection, space_id, "pause", "")
    connection.execute("UPDATE spaces SET due = 0 WHERE id = ? AND NOT is_deleted", (space_id,))


def note_placed(connection: sqlite3.Connection, saved: SavedSpace, *, has_moved: bool) -> bool:
    """End a restore or an arrival. Return False if the space was deleted meanwhile."""
    if known(connection, saved.id).is_deleted:
        return False
    connection.execute("UPDATE spaces SET stamp = ? WHERE id = ?", (PLACED * saved.content.has_journal, saved.id))
    unsettle_members(connection, saved.id)  # also after a move: another hub may have served the same folder
    if has_moved:
        pause(connection, saved.id, MOVED)
    else:
        resume(connection, saved.id)
    return True
