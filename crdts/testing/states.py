"""Compare the states of two replicas, and say how they differ."""

from collections.abc import Callable, Mapping
from typing import Any

from crdts.causality.version_vector import VersionVector
from crdts.crdt import Crdt
from crdts.testing.rendering import rendered


def have_one_state(one: Any, other: Any, stable_version: Callable[[], VersionVector]) -> bool:
    """Return whether two replicas are equal, if necessary after stabilizing copies of both."""
    if one == other:
        return True
    stable = stable_version()
    return bool(_stabilized(one, stable) == _stabilized(other, stable))


def _stabilized(replica: Any, stable_version: VersionVector) -> Any:
    copied = replica.copy("copy")
    copied.stabilize(stable_version)
    return copied


def difference(one: Any, other: Any) -> str:
    """Return how two states differ. Their values may be equal, so this compares what `_dump` returns."""
    if not isinstance(one, Crdt):
        return f"{one!r} != {other!r}"
    stable = one.stable_version.merge(other.stable_version)
    mine, theirs = (each._plain(each.version, stable) for each in (one, other))  # noqa: SLF001 - as `==` does
    if rendered(mine) == rendered(theirs):
        return f"`_dump` returns {rendered(mine)} for both, but these do not compare as equal"
    path, mine, theirs = _differing_part(mine, theirs)
    return f"_dump(){path} is {rendered(mine)} != {rendered(theirs)}"


def _differing_part(one: Any, other: Any) -> tuple[str, Any, Any]:
    """Return the smallest part that contains all differences: its path, and its content on both sides."""
    if isinstance(one, Mapping) and isinstance(other, Mapping) and set(one) == set(other):
        pairs = {key: (part, other[key]) for key, part in one.items()}
    elif type(one) is type(other) is tuple and len(one) == len(other):
        pairs = dict(enumerate(zip(one, other, strict=True)))
    else:
        return "", one, other
    keys = [key for key, (mine, theirs) in pairs.items() if rendered(mine) != rendered(theirs)]
    if len(keys) != 1:
        return "", one, other
    path, mine, theirs = _differing_part(*pairs[keys[0]])
    return f"[{rendered(keys[0])}]{path}", mine, theirs
