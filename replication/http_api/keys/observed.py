"""Lets a change over HTTP act on the value that its client saw.

`GET /keys/{key}` names the version of the value in its `ETag` header, and again in `Calliope-Observed`, because some
proxies remove the `ETag` when they compress. A client can send the version back in two ways:

    "observed": "…" in the body    the change is made to that value and merged: an index follows its item
    If-Match: "…"                  the change is made only if the key still has that value; otherwise the status is 412

The node keeps the values that it sent last. Without either, the index of a deletion or move is looked up in the value
that was last read: if it names another item now, the client may mean either, and gets the status 409.
That holds after the client's own changes too: a proxy sends many clients over one connection, so the node cannot tell.
"""

from collections import OrderedDict
from hashlib import blake2b
from typing import Any, NamedTuple

from aiohttp import web

from crdts import Crdt
from replication.http_api.answers import RefusedRequestError, encoded
from replication.http_api.bodies import OperationRequest
from replication.http_api.keys.operations import shown_name
from replication.http_api.offsets import part_of, values_by_node
from replication.keys.states.list_clocks import LIFT
from replication.keys.writes.local_changes import handed_out_again

OBSERVED_MAX = 1024
"""How many values that clients have read are kept."""

OBSERVED_BYTES_MAX = 32 * 1024 * 1024
"""About how many bytes they take, measured in JSON."""


class _Read(NamedTuple):
    """A value that was sent to a client.

    Attributes:
        value: the value.
        byte_count: the size of the answer.
    """

    value: Crdt
    byte_count: int


def version_of(value: Crdt) -> str:
    """Return a short name for the version of a value. It is the same on every node."""
    seen = encoded([value.type_name, sorted(value.version.without(LIFT).items())])
    return blake2b(seen, digest_size=12).hexdigest()


class ObservedValues:
    """The values that clients have read, up to a number and a size. The oldest are dropped first."""

    def __init__(self) -> None:
        self._read: OrderedDict[tuple[str, str], _Read] = OrderedDict()
        self._latest: dict[str, str] = {}
        self._byte_count = 0

    def add(self, key: str, value: Crdt, byte_count: int) -> str:
        """Keep a value that is sent to a client, and return its version."""
        version = version_of(value)
        self._drop((key, version))
        self._read[key, version] = _Read(value, byte_count)
        self._latest[key] = version
        self._byte_count += byte_count
        while len(self._read) > OBSERVED_MAX or self._byte_count > OBSERVED_BYTES_MAX:
            self._drop(next(iter(self._read)))
        return version

    def find(self, key: str, version: str) -> Crdt | None:
        """Return a value that can be changed and submitted, or None if it is no longer kept."""
        read = self._read.get((key, version))
        return None if read is None else handed_out_again(read.value, key)

    def check_item(self, key: str, current: Crdt, asked: OperationRequest) -> None:
        """Check that the index of a deletion or move names the same item now as when the key was last read.

        Raises:
            RefusedRequestError: it is another item.
        """
        read = self._read.get((key, self._latest.get(key, "")))
        if read is None or read.value.version == current.version:
            return
        if _named_by(read.value.value, asked) != _named_by(current.value, asked):
            raise RefusedRequestError(
                409,
                f"key {key!r:.100} has changed since it was last read, and this index names another item now; read it "
                'again, and send the ETag of the answer as "observed"',
            )

    def _drop(self, name: tuple[str, str]) -> None:
        read = self._read.pop(name, None)
        if read is not None:
            self._byte_count -= read.byte_count
            if self._latest.get(name[0]) == name[1]:
                del self._latest[name[0]]


OBSERVED = web.AppKey("observed", ObservedValues)


def names_an_item(asked: OperationRequest) -> bool:
    """Return whether a request deletes or moves an item by its index, also within maps, lists and trees."""
    type_name, method, _ = _innermost(asked)[1:]
    return type_name in ("RGA", "Text", "RichText", "ORList") and method in ("delete", "move")


def _innermost(asked: OperationRequest) -> tuple[list[Any], Any, Any, list[Any]]:
    """Return the keys and indexes that lead to the changed value, its type, the method and its arguments."""
    keys: list[Any] = []
    type_name: Any = shown_name(asked.type)
    method: Any = asked.method
    arguments: Any = asked.arguments
    while (
        type_name in ("ORMap", "ORList", "Tree")
        and method == "update"
        and len(arguments) == 2
        and isinstance(arguments[1], dict)
    ):
        keys.append(arguments[0])
        inner = arguments[1]
        type_name, method, arguments = (
            shown_name(str(inner.get("type"))),
            inner.get("method"),
            inner.get("arguments", []),
        )
    return keys, type_name, method, arguments if isinstance(arguments, list) else []


def _named_by(value: Any, asked: OperationRequest) -> Any:
    """Return what a deletion or move names in a value; None if it is not there."""
    keys, type_name, method, arguments = _innermost(asked)
    try:
        for key in keys:
            is_tree = isinstance(value, list) and isinstance(key, str)
            value = (values_by_node(value) if is_tree else value)[key]
        if type_name == "RichText":
            value = "".join(piece["insert"] for piece in value)
        return part_of(value, *(arguments[:1] if method == "move" else arguments), unit=asked.offsets)
    except LookupError, TypeError, ValueError:
        return None
