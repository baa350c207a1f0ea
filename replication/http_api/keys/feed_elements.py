"""The elements of the feeds of keys. The first feed that comes to a new value encodes it for all feeds of the node.

The JSON of a value belongs to its `Step`, the object that the followers of a key share, and is freed with that step.
The version of the value could not identify it: after a deleted key is forgotten, another value can get that version.
"""

from functools import partial
from itertools import count
from typing import Any
from weakref import WeakKeyDictionary

from msgspec import Raw

from calliope import Source
from replication.http_api.answers import encoded
from replication.http_api.keys.observed import ObservedValues
from replication.http_api.keys.operations import shown_name
from replication.http_api.offsets import Offsets, in_units
from replication.http_api.plain_values import as_json
from replication.keys.arguments import checked_followed
from replication.keys.following.steps import Step
from replication.keys.following.updates import REMEMBERED_MAX, EndOfPresent, OnUnreadable, UnreadableKey, Update
from replication.node import Node

_NO_VALUE = 0
"""The number of the earlier value, for a feed that has not sent the key before."""

_numbers = count(_NO_VALUE + 1)


class _EncodedStep:
    """One value of a key as JSON.

    Attributes:
        number: identifies it, without keeping it in memory.
        value: the value.
        changes: the changes that led to it, by the number of the earlier value and the unit of their indexes.
    """

    def __init__(self, update: Update[Any]) -> None:
        self.number = next(_numbers)
        self.value = Raw(encoded(as_json(update.value.value)))
        self.changes: dict[tuple[int, Offsets], Raw] = {}


_encoded_steps = WeakKeyDictionary[Step, _EncodedStep]()


def shared_updates(
    node: Node, key: str | None = None, *, prefix: str | None = None, end_of_present: bool, unreadable: bool = False
) -> Source[Update[Any] | EndOfPresent | UnreadableKey]:
    """Return what `Replicator.updates` does, but with values that all feeds share and that none may change."""
    followed = checked_followed(key, prefix, end_of_present, unreadable=unreadable)
    following = node.replicator._following  # noqa: SLF001 - the public `updates` promises independent copies
    on_unreadable: OnUnreadable = "yield" if unreadable else "raise if stale"
    inlet = following.inlet if prefix is None else partial(following.prefix_inlet, unreadable=on_unreadable)
    return Source.from_inlet(lambda: inlet(followed, end_of_present=end_of_present, is_shared=True))


class FeedElements:
    """Turns the updates of one feed into its elements.

    Args:
        node: the node of the keys.
        observed: keeps the values for changes with "observed"; None: the elements name no version.
        offsets: how the changes count indexes into a text; None: the elements have no changes.
    """

    def __init__(self, node: Node, observed: ObservedValues | None, offsets: Offsets | None = None) -> None:
        self._steps = node.replicator._keys.watches.shared  # noqa: SLF001 - an `Update` is public, and its step is not
        self._observed = observed
        self._offsets = offsets
        self._sent: dict[str, int] = {}  # the number of the value that was sent last, for the first keys of the feed

    def element(self, update: Update[Any] | EndOfPresent | UnreadableKey) -> tuple[None, dict[str, Any]]:
        """Return the element for an update, without an id. Call this as soon as the stream has yielded the update."""
        if isinstance(update, EndOfPresent):
            return None, {"end_of_present": True}
        if isinstance(update, UnreadableKey):
            return None, {"key": update.key, "type": update.error.actual, "unreadable": str(update.error)}
        step = self._encoded_step(update)
        shown: dict[str, Any] = {
            "key": update.key,
            "type": shown_name(update.value.type_name),
            "value": step.value,
            "origin": update.origin,
        }
        if self._observed is not None:
            shown["observed"] = self._observed.add(update.key, update.value, len(encoded(shown)))
        if self._offsets is not None:
            shown["changes"] = self._changes(update, step, self._offsets)
        if update.is_deleted:
            shown["deleted"] = True
        return None, shown

    def _encoded_step(self, update: Update[Any]) -> _EncodedStep:
        step: Step | None = self._steps.get(update.key)
        if step is None or not step.is_of(update.value):  # no follower keeps the step of an empty value
            return _EncodedStep(update)
        if step not in _encoded_steps:
            _encoded_steps[step] = _EncodedStep(update)
        return _encoded_steps[step]

    def _changes(self, update: Update[Any], step: _EncodedStep, offsets: Offsets) -> Raw:
        """Return the changes as JSON. Slow feeds skip values, so feeds share changes only from the same value."""
        if update.key not in self._sent and len(self._sent) >= REMEMBERED_MAX:
            return _encoded_changes(update, offsets)
        earlier, self._sent[update.key] = self._sent.get(update.key, _NO_VALUE), step.number
        if update.changes is None:  # the stream of this feed has forgotten the earlier value, but others may not have
            return _encoded_changes(update, offsets)
        if (earlier, offsets) not in step.changes:
            step.changes[earlier, offsets] = _encoded_changes(update, offsets)
        return step.changes[earlier, offsets]


def _encoded_changes(update: Update[Any], offsets: Offsets) -> Raw:
    if offsets == "utf-16" and update.changes:
        return Raw(encoded(as_json(in_units(update.changes, update.value.value))))
    return Raw(encoded(as_json(update.changes)))
