"""`forget_in_space`: erases people whether the hub runs or not, so that it can be done before a restored hub starts.

After a restore, the node of a space must start before anything writes its replicated streams. Otherwise the notice of
the erasure could get the version of an event that only devices still have.
"""

import os
from collections.abc import Sequence

import anyio

from calliope.journal import Journal
from calliope.runtime.threads import run_in_thread
from calliope.stores.files import exists
from replication.errors import SpaceError
from replication.spaces.folder import Folder, checked_path
from replication.spaces.hub import Hub
from replication.spaces.registry import CONFIRMING_SECONDS, Registry, row_of
from replication.spaces.tables import PAUSES, PLACED, SpaceRow


async def forget_in_space(folder: str | os.PathLike[str], space: str, people: Sequence[str]) -> int:
    """Do what `Journal.forget` does, in a space of the hub in a folder. Return how many people had personal data.

    Raises:
        SpaceError: the space is unknown or paused, or the hub has lost its journal or its keys.
        TimeoutError: the running hub does not open the new or restored space.
    """
    paths = Folder(checked_path("folder", folder))
    # Unlike `has_keys`, `exists` raises if this user may not read the folder.
    if not await run_in_thread(lambda: exists(paths.registry) and paths.has_keys()):
        raise SpaceError(f"no person was forgotten: {paths.path} has no hub with keys of personal data")
    if await run_in_thread(paths.has_hub):
        async with Registry.open(folder, create=False) as registry:
            return await _forget_beside_hub(registry, space, people)
    async with Hub.open(folder, keys=True) as hub:
        row = await _checked_row(hub.registry, space)
        async with hub.space(space) as opened:
            count = await opened.node.journal.forget(*people)
    async with Registry.open(folder) as registry:  # closing the space has set its time anew
        await _make_due(registry, row)
    return count


async def _forget_beside_hub(registry: Registry, space: str, people: Sequence[str]) -> int:
    if not (row := await _checked_row(registry, space)).stamp:
        await _make_due(registry, row)
    with anyio.move_on_after(CONFIRMING_SECONDS) as waiting:
        while row.stamp in ("", PLACED):  # another process opens it
            await anyio.sleep(0.02)
            row = await _checked_row(registry, space)
    if waiting.cancelled_caught:
        raise TimeoutError(f"no person was forgotten: the hub has not opened the space {space!r}; see its log")
    async with Journal.open(registry.folder.journal(row.id), keys=registry.folder.keys(row.id)) as journal:
        can_tell_devices = bool(journal.store.log_id)  # an empty journal has no log until its node has started
        count = await journal.forget(*people) if can_tell_devices else 0
    await _make_due(registry, row)
    if not can_tell_devices:
        raise SpaceError(f"no person was forgotten: the hub has not yet opened the new journal of {space!r}; repeat")
    return count


async def _make_due(registry: Registry, row: SpaceRow) -> None:
    """Let the hub open the space, because only the application erases its views."""
    await registry.tables.rows("UPDATE spaces SET due = 0 WHERE id = ? AND NOT is_deleted", row.id)


async def _checked_row(registry: Registry, space: str) -> SpaceRow:
    row = await registry.tables.transaction(lambda connection: row_of(connection, space))
    if row.pause:
        raise SpaceError(f"no person was forgotten: the space {space!r} {PAUSES[row.pause]}")
    # A space that has never opened has no files yet. Its devices can still have data, if it replaces a lost space.
    for file in (registry.folder.journal(row.id), registry.folder.keys(row.id)) if row.stamp else ():
        if not await run_in_thread(exists, file):  # opening would create an empty one, and hide its loss
            raise SpaceError(f"no person was forgotten: the space {space!r} has no file {file}")
    return row
