"""Warns when a restore has taken back an erasure that no other replica had heard of.

The key store is not restored, so this replica still reads the person as forgotten. But the notice was in the
journal, so the others keep the key. No new notice is written: it would also erase a person who has returned, and a key
that was given up looks the same. Every node looks, because a plain copy of the files leaves no note of a restore.
"""

import logging

import anyio

from calliope.shared_keys.shared_keys import SharedKeys
from replication.core.replica import ReplicaCore
from replication.engine.engine import Engine

LOOK_SECONDS = 10.0
"""The pause between two looks. A notice that a peer has arrives or shows as missing within this time."""

logger = logging.getLogger("calliope.replication")


async def warn_of_lost_notices(shared: SharedKeys, core: ReplicaCore, engine: Engine) -> None:
    """Warn once if keys are destroyed here, and still live after this replica has caught up with a member."""
    before: set[bytes] = set()
    while True:
        is_level = bool(engine.connected) and not core.is_behind
        found = shared.ledger.keys.keys() & shared.erasures.recorded if is_level else set[bytes]()
        if lost := found & before:
            logger.warning(
                "this replica has destroyed keys of personal data that other replicas keep (%d). If its journal was"
                " restored, forget again each person whom you forgot after the backup. If you gave these keys up,"
                " nothing is wrong",
                len(lost),
            )
            return
        before = found
        await anyio.sleep(LOOK_SECONDS)
