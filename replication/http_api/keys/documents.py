"""`NodeDocuments`: Yjs documents in the keys of a node, so that separated nodes keep editing. This needs an extra.

A list of entries is an `ORSet`. A node that compacts removes only the entries that it has seen, so concurrent changes
of other nodes survive.
"""

import secrets
from collections.abc import Callable, Sequence
from typing import Any

from calliope.web.documents.document import Versioning
from calliope.web.documents.shelf import DELETED, NOBODY, PRESENCE_SECONDS, STATE, Entry, OvertakenError, parts_of
from calliope.web.documents.stored import StoredDocuments
from crdts import ORSet
from replication.errors import UnreadableKeyError
from replication.node import Node

__all__ = ["NodeDocuments"]


class NodeDocuments(StoredDocuments):
    """The documents that the HTTP API of a node serves at `/documents/{name}`, for Python.

    A change is durable on this node when its call returns, and reaches the other nodes as they are connected.

    Args:
        node: an open node.
    """

    def __init__(self, node: Node) -> None:
        super().__init__(lambda: KeyShelf(node), Versioning())


class KeyShelf:
    """A `Shelf` in the keys of a node. An element is (timestamp, id, part, kind, label, data)."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._replicator = node.replicator

    def now(self) -> int:
        """See `Shelf`."""
        return self._node.journal.now()

    async def read(self, list_id: str, known: Sequence[Entry] = ()) -> list[Entry]:
        """See `Shelf`."""
        entries, parts = {each.id: each for each in known}, dict[str, list[Any]]()
        for element in sorted(await self._replicator.get(list_id, ORSet[Any])):
            parts.setdefault(element[1], []).append(element)
        return [entries.get(entry_id) or _entry_of(elements) for entry_id, elements in parts.items()]

    async def heads(self, list_id: str) -> list[Entry]:
        """See `Shelf`. The node loads the whole key, but nothing is copied."""
        elements = sorted(await self._replicator.get(list_id, ORSet[Any]))
        return [_entry_of([each])._replace(data=b"") for each in elements if not each[2]]

    async def data_of(self, list_id: str, entry_id: str) -> bytes | None:
        """See `Shelf`."""
        elements = sorted(each for each in await self._replicator.get(list_id, ORSet[Any]) if each[1] == entry_id)
        return _entry_of(elements).data if elements else None

    async def add(
        self,
        list_id: str,
        kind: str,
        data: bytes,
        *,
        label: str = "",
        replacing: Sequence[Entry] = (),
        seen: Sequence[Entry] | None = None,
    ) -> Entry:
        """See `Shelf`."""
        entry, replaced = Entry(secrets.token_hex(8), kind, data, label, self.now()), {each.id for each in replacing}

        unseen = set[str]()

        def change(elements: ORSet[Any]) -> None:
            if seen is not None:
                unseen.update({each[1] for each in elements} - {each.id for each in seen})
            if unseen:
                return  # `update` now waits until these are durable, so that the caller's next read has them
            if replaced:
                _remove(elements, replaced)
            for index, part in enumerate(parts_of(data)):
                elements.add((entry.timestamp, entry.id, index, kind, label, part))

        await self._replicator.update(list_id, ORSet[Any], change)
        if unseen:
            raise OvertakenError
        return entry

    async def watch(self, list_id: str, known: Sequence[Entry], on_change: Callable[[], object]) -> None:
        """See `Shelf`."""
        await self._replicator.updates(list_id).run_for_each(lambda _: on_change())

    async def names(self, prefix: str) -> list[str]:
        """See `Shelf`."""
        keys = await self._replicator.keys(prefix).run_collect()
        return [key for key in keys if not await self._is_deleted(key)]

    async def _is_deleted(self, list_id: str) -> bool:
        try:
            return any(entry.kind == DELETED for entry in await self.read(list_id))
        except UnreadableKeyError:  # it is listed, and its readers get the error
            return False

    async def exchange_presence(self, list_id: str, own: bytes, *, is_new: bool) -> list[bytes]:
        """See `Shelf`. A node without a connection writes nothing: its log would keep all until the others return."""
        entries, now, here = await self.read(list_id), self.now(), self._node.replica_id
        recent = [each for each in entries if now - each.timestamp < PRESENCE_SECONDS * 1e6]
        others = [each for each in recent if each.label != here]
        shared = next((each.data for each in reversed(recent) if each.label == here), NOBODY)
        if own != shared and self._node.peers:
            await self.add(list_id, STATE, own, label=here, replacing=[each for each in entries if each not in others])
        return [each.data for each in others]

    async def delete_presence(self, list_id: str, *, may_be_coming: bool = False) -> None:
        """See `Shelf`."""
        if may_be_coming or await self.read(list_id):
            await self._replicator.update(list_id, ORSet[Any], lambda elements: elements.clear())


def _entry_of(elements: list[Any]) -> Entry:
    timestamp, entry_id, _, kind, label, _ = elements[0]
    return Entry(entry_id, kind, b"".join(each[-1] for each in elements), label, timestamp)


def _remove(elements: ORSet[Any], entry_ids: set[str]) -> None:
    """Remove entries. An operation contains its element, so clearing is smaller if little stays."""
    gone = [each for each in elements if each[1] in entry_ids]
    staying = [each for each in elements if each[1] not in entry_ids]
    if sum(len(each[-1]) for each in gone) < sum(len(each[-1]) for each in staying):
        for each in gone:
            elements.remove(each)
    else:
        elements.clear()
        for each in staying:
            elements.add(each)
