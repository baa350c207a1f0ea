"""The devices of `pycrdt_server.py`. A write adds a key to a map; the room's echo counts as its confirmation."""

from collections.abc import Sequence
from contextlib import closing
from importlib.metadata import version
from pathlib import Path

import apsw
from aiohttp import ClientWebSocketResponse
from pycrdt import Doc, Map, YMessageType, YSyncMessageType, create_update_message, merge_updates, write_message

from benchmarks.helpers.sync_systems import SocketDevice

_STATE = bytes([YMessageType.SYNC, YSyncMessageType.SYNC_STEP1])
_MISSING = bytes([YMessageType.SYNC, YSyncMessageType.SYNC_STEP2])
_UPDATE = bytes([YMessageType.SYNC, YSyncMessageType.SYNC_UPDATE])


class YjsDevice(SocketDevice):
    """Speaks the sync protocol of Yjs.

    Args:
        tenant: the name of its room.
        updates: one for each write.
        states: the first message of a sync, from a document without writes, with one write, and so on.
    """

    def __init__(self, tenant: str, updates: Sequence[bytes], states: Sequence[bytes]) -> None:
        super().__init__(tenant)
        self._updates, self._states = updates, states

    async def greet(self, socket: ClientWebSocketResponse) -> int:
        await socket.send_bytes(self._states[len(self.written_at)])
        held = self._states.index(await socket.receive_bytes())
        while not (await socket.receive_bytes()).startswith(_MISSING):
            pass
        return held

    def message(self, first: int, end: int) -> bytes:
        updates = self._updates[first:end]
        return create_update_message(updates[0] if len(updates) == 1 else merge_updates(*updates))

    def is_answer(self, message: bytes) -> bool:
        return message.startswith(_UPDATE)


class PycrdtSystem:
    name = f"pycrdt-websocket {version('pycrdt-websocket')}"  # raises an ImportError if it is not installed
    stores_first = False
    has_upkeep = False

    def arguments(self, folder: Path) -> list[str]:
        return ["-m", "benchmarks.peers.pycrdt_server", "--data", str(folder)]

    async def devices(self, folder: Path, tenants: Sequence[str], writes_max: int) -> list[YjsDevice]:
        document: Doc[Map[object]] = Doc()
        items, updates, vectors = document.get("items", type=Map), [], [document.get_state()]
        for number in range(writes_max):
            items[f"item {number}"] = True
            updates.append(document.get_update(vectors[-1]))
            vectors.append(document.get_state())
        states = [_STATE + write_message(vector) for vector in vectors]
        return [YjsDevice(tenant, updates, states) for tenant in tenants]

    async def stored_counts(self, folder: Path, tenants: Sequence[str]) -> list[int]:
        return [_stored_count(folder / f"{tenant}.db") for tenant in tenants]


def _stored_count(file: Path) -> int:
    document: Doc[Map[object]] = Doc()
    with closing(apsw.Connection(str(file))) as database:
        for (update,) in database.execute("SELECT yupdate FROM yupdates"):
            document.apply_update(update)
    return len(document.get("items", type=Map))


SYSTEM = PycrdtSystem()
