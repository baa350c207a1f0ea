"""`Sightings`: finds common objects by what `evolve` returns, however its code reaches them.

An object *enters* a state if it is in the result of `evolve`, and was not in its argument. A new object enters once. So
one that enters twice is common, and it must not change. As in `Watch`, the first calls are all examined, and later a
share of them.
"""

from collections.abc import Container
from dataclasses import dataclass
from itertools import islice
from sys import getrefcount
from typing import Any

from calliope.domain.states.watch import CREDIT_PER_CALL, FIRST_CREDIT, OBJECT_COST, Imprint, size_of
from calliope.domain.unshared import attributes_of, parts_in

PARTS_MAX = 100
"""The number of parts of a state that are examined, from the outside in."""

SIGHTINGS_MAX = 500
"""The number of objects that are remembered."""


@dataclass(slots=True)
class _Sighting:
    imprint: Imprint
    is_common: bool = False

    @property
    def has_changed(self) -> bool:
        """Whether the object has changed. Private attributes count too, unless they were None, like an empty cache."""
        now, before = attributes_of(self.imprint.value), self.imprint.attributes
        return self.imprint.has_changed or any(old is not None and now.get(n) is not old for n, old in before.items())


class Sightings:
    """The objects that have lately entered the states of one decider or process. Any thread may use it."""

    def __init__(self) -> None:
        self._by_id: dict[int, _Sighting] = {}
        self._credits: dict[type, int] = {}  # by the class of the state, so that a rare step from None is not left out

    def before(self, state: Any) -> list[Any] | None:
        """Return the outer parts of a state that `evolve` gets next, or None if this call is left out."""
        credit = self._credits[type(state)] = self._credits.get(type(state), FIRST_CREDIT) + CREDIT_PER_CALL
        return list(islice(parts_in(state), PARTS_MAX)) if credit > 0 else None

    def changed_in(self, state: Any, given_class: type, given: list[Any], skipped: Container[int]) -> list[Any]:
        """Return the common objects in a result of `evolve` that have changed since they first entered a state.

        Args:
            state: the result.
            given_class: the class of the state that `evolve` got.
            given: the result of `before`.
            skipped: the ids of objects that are watched in another way.
        """
        self._forget_unused()
        parts, given_ids, changed = list(islice(parts_in(state), PARTS_MAX)), set(map(id, given)), []
        self._credits[given_class] -= OBJECT_COST + sum(map(size_of, given + parts)) + len(self._by_id)
        for part in parts:
            # In a larger state, the part may only have moved outwards.
            has_entered = len(given) < PARTS_MAX and id(part) not in given_ids and id(part) not in skipped
            if (sighting := self._by_id.get(id(part))) is not None:
                sighting.is_common |= has_entered
                if sighting.is_common and sighting.has_changed:
                    changed.append(part)
            elif has_entered:
                self._by_id[id(part)] = _Sighting(Imprint(part))
        return changed

    def _forget_unused(self) -> None:
        """Drop the oldest objects, and those that only their imprints hold. Lists allow no weak references."""
        for key in list(self._by_id):
            sighting = self._by_id.get(key)
            if sighting and (len(self._by_id) > SIGHTINGS_MAX or getrefcount(sighting.imprint.value) <= 2):
                self._by_id.pop(key, None)
