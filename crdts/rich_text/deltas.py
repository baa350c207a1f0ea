"""Deltas, the format in which Quill, Yjs and Loro describe a formatted text and its changes.

A delta is a list of steps: `{"insert": text}`, `{"retain": count}` or `{"delete": count}`. The first two can have
`"attributes"`. Counts are code points.
"""

from bisect import bisect_right
from collections.abc import Iterable, Mapping
from itertools import accumulate
from typing import Any

from crdts.elements import freeze, identify
from crdts.elements.copies import same
from crdts.sequences.runs.difference import edits_between
from crdts.support.shortening import shortened

type Delta = list[dict[str, Any]]
type Attributes = Mapping[str, Any]


def extend(delta: Delta, kind: str, amount: Any, attributes: Attributes) -> None:
    """Append a step to a delta, or lengthen its last one."""
    if delta and kind in delta[-1] and same(delta[-1].get("attributes", {}), attributes):
        delta[-1][kind] += amount
    elif amount:
        delta.append({kind: amount, "attributes": dict(attributes)} if attributes else {kind: amount})


def frozen(attributes: Any) -> dict[str, Any]:
    """Return attributes in their stored form; TypeError or ValueError if they have none."""
    if not isinstance(attributes, Mapping) or not all(type(name) is str for name in attributes):
        raise TypeError(f"attributes are a dictionary with text keys, not {shortened(attributes, 100)}")
    return {identify(name): freeze(value) for name, value in attributes.items()}


def steps_of(delta: Iterable[Any], length: int) -> list[tuple[str, Any, dict[str, Any]]]:
    """Return the steps of a delta for a text of some length, after checking all of them."""
    if isinstance(delta, (str, Mapping)) or not isinstance(delta, Iterable):
        raise TypeError(f"a delta is a list of steps, such as the `ops` of Quill's, not {shortened(delta, 100)}")
    steps = []
    for step in delta:
        kinds = [key for key in step if key != "attributes"] if isinstance(step, Mapping) else []
        kind, amount = (kinds[0], step[kinds[0]]) if len(kinds) == 1 else (None, None)
        if kind == "insert" and type(amount) is str:
            identify(amount)
        elif kind in ("retain", "delete") and type(amount) is int and amount >= 0:
            length -= amount
        else:
            raise TypeError(f"a step inserts a str, or retains or deletes a count; not {shortened(step, 100)}")
        attributes = step.get("attributes")
        steps.append((kind, amount, {} if attributes is None else frozen(attributes)))
    if length < 0:
        raise IndexError(f"the delta is for a text that has {-length} more characters")
    return [step for step in steps if step[1]]


def delta_between(before: Delta, after: Delta) -> Delta:
    """Return the delta that turns one value into another."""
    old, new = _Pieces(before), _Pieces(after)
    delta: Delta = []
    done = shift = 0  # how far the old text is handled, and how much further that place is in the new one
    for start, stop, inserted in [*edits_between(old.text, new.text), (len(old.text), len(old.text), "")]:
        while done < start:
            (was, old_count), (now, new_count) = old.at(done), new.at(done + shift)
            count = min(old_count, new_count, start - done)
            changed = {name: now.get(name) for name in (*was, *now) if not same(was.get(name), now.get(name))}
            extend(delta, "retain", count, changed)
            done += count
        while inserted:
            now, count = new.at(start + shift)
            piece, inserted = inserted[:count], inserted[count:]
            extend(delta, "insert", piece, now)
            shift += len(piece)
        extend(delta, "delete", stop - start, {})
        done, shift = stop, shift - (stop - start)
    return delta[:-1] if delta and delta[-1].keys() == {"retain"} else delta


class _Pieces:
    """The value of a formatted text, by the indexes of its characters."""

    def __init__(self, value: Any) -> None:
        if not isinstance(value, (list, tuple)) or not all(map(_is_piece, value)):
            raise TypeError(f"expected the value of a RichText, which has only insertions, not {shortened(value, 100)}")
        self.text = "".join(piece["insert"] for piece in value)
        self._value, self._stops = value, list(accumulate(len(piece["insert"]) for piece in value))

    def at(self, index: int) -> tuple[Attributes, int]:
        """Return the attributes at an index, and how many characters of that piece are left."""
        number = bisect_right(self._stops, index)
        return self._value[number].get("attributes") or {}, self._stops[number] - index


def _is_piece(piece: object) -> bool:
    if not isinstance(piece, Mapping):
        return False
    return isinstance(piece.get("insert"), str) and isinstance(piece.get("attributes") or {}, Mapping)
