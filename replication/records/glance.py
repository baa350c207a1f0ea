"""Reads the values in the bytes of an `ORMap` without building it. It checks their form, but not their dots."""
# ruff: noqa: SLF001 - it loads parts as a map does

from typing import Any, Literal

import msgspec

from crdts.causality.clock import Dormant
from crdts.causality.packed_dots import Decoder, ReplicaTable
from crdts.causality.version_vector import VersionVector
from crdts.causality.wire import Counters, Format, decode_plain
from crdts.crdt_type import crdt_type
from crdts.sequences.runs.codec import DELETED

_Parts = dict[str, dict[str, tuple[Any, msgspec.Raw]]]


def _refuse(code: int, _data: memoryview) -> None:
    raise ValueError(f"the extension {code}")


_state = msgspec.msgpack.Decoder(tuple[Format, Literal["ORMap"], Counters, Any, _Parts]).decode
_plain = msgspec.msgpack.Decoder(ext_hook=_refuse).decode


def glance(data: bytes) -> dict[str, tuple[str, Any]] | None:
    """Return the type and the value under each key. None means: use `from_bytes`, as for concurrent writes."""
    try:
        _, _, version, _, parts = _state(data)
        return {
            key: (type_name, _value(type_name, raw, version))
            for key, types in parts.items()
            for [(type_name, (dots, raw))] in [types.items()]
            if dots
        }
    except Exception:
        return None


def _value(type_name: str, raw: msgspec.Raw, version: dict[str, int]) -> Any:
    if type_name == "LWWMap":
        return {key: write[1] for key, each in _plain(raw).items() for [write] in [each.values()] if len(write) == 2}
    if type_name == "Text":
        return "".join([run[2] for run in _plain(raw) if not run[0] & DELETED])
    table = ReplicaTable("-")
    part = crdt_type(type_name)._inside(Dormant(table, 1))
    part._load(decode_plain(raw), Decoder(table, VersionVector.wrap(version)))
    return part.value
