"""`Departure`: a node leaves its cluster, or learns that it was removed. In both cases it refuses further writes.

`replication/core/leaving.py` explains why no write is lost when several nodes leave at once.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

import anyio

from calliope.errors import JournalClosedError
from calliope.streams.write_gate import WriteGate
from replication.core.replica import ReplicaCore
from replication.engine.engine import Engine
from replication.errors import HandoverError, QuorumTimeoutError, WriteRefusedError


class Departure:
    """Ends the membership of this replica.

    Args:
        core: the protocol.
        engine: runs the protocol. It must not have started yet.
        gate: admits the writes of this process.
    """

    def __init__(self, core: ReplicaCore, engine: Engine, gate: WriteGate) -> None:
        self._core = core
        self._engine = engine
        self._gate = gate
        self._is_leaving = False
        self._removed = anyio.Event()
        engine.on_removal = self._note_removal

    def _note_removal(self) -> None:
        self._gate.close(partial(WriteRefusedError, self._core.replica_id))
        self._removed.set()

    @property
    def reason(self) -> str:
        """Why this replica refuses writes; empty if it accepts them."""
        if self._core.is_removed:
            return f"replica {self._core.replica_id!r} was removed from the cluster"
        return f"replica {self._core.replica_id!r} is leaving the cluster" if self._is_leaving else ""

    async def leave(self, timeout: float, send_keys: Callable[[], Awaitable[None]]) -> None:
        """Leave the cluster; see `Node.leave`. `send_keys` sends the keys of personal data that members lack."""
        core = self._core
        if not core.is_removed:
            if core.member_count == 1:
                raise HandoverError(core.replica_id, "the cluster has no other member")
            self._is_leaving = True
            self._gate.close(lambda: JournalClosedError(f"{self.reason}; nothing was written"))
            with anyio.move_on_after(timeout), suppress(QuorumTimeoutError):  # both are reported below
                await self._gate.drained()
                await send_keys()
                self._engine.leave()
                await self._removed.wait()  # the core knows earlier, but the next start needs the stored fact
        if core.has_left:
            return
        if core.is_removed:
            raise HandoverError(core.replica_id, "it was removed before this handover")
        raise HandoverError(core.replica_id, f"no member that stays confirmed them within {timeout:g} seconds")
