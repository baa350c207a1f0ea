"""`Watch`: checks every call of `evolve` and `decide`, with the whole state, or says that it does not.

* While all states of a decider are frozen, only the new parts of each state are searched.
* Callers share the frozen objects of a state, and force can change them. So the state's `Seal` is compared whenever a
  decision, a result or a snapshot comes from it. Before an object leaves a seal, it is compared a last time.
* `decide` must leave every part of its state as it was, and put none into its command.
* An object that `evolve` puts into a state is new, comes from an event, or is *common*: something else holds it too.
  `evolve` must not change a common object. One that was not known before the call may have changed already.

A fault causes a `SharedStateWarning`. What may be a fault is logged, because correct programs do it too.

Copying the state for each call would not do: `evolve` can change a constant before it returns, programs compare
constants with `is`, and loading would copy the state for each event.
"""

import logging
import warnings
from collections import Counter
from collections.abc import Callable, Iterable
from math import inf
from sys import getrefcount
from typing import Any, TypeVar

from calliope.domain.errors import SharedStateWarning
from calliope.domain.states.hidden import opaque_among, references_of
from calliope.domain.states.parts import (
    Imprint,
    Parts,
    held_elsewhere,
    imprints_of,
    is_record,
    new_frozen_parts,
    parts_of,
    public_parts_of,
)
from calliope.domain.states.seal import Seal
from calliope.domain.unshared import SCALARS, deep_copy, is_constant, is_frozen_class, members_of

State = TypeVar("State")
Result = TypeVar("Result")

CHECKED_SIZE_MAX = 1_000
"""The size of the largest mutable state that is checked by default: about 1,000 numbers or 90 objects."""

CHANGED = (
    "a {} that belongs to the initial state, a constant or the defaults of a class was changed in place, so one"
    " aggregate or process may have the data of another. Create a new one for each state, for example with"
    " default_factory, and let evolve replace a frozen object; a class attribute that is shared on purpose needs the"
    " annotation ClassVar"
)
_COMMON = (
    "evolve put a mutable {} into a state that something else holds too, such as a constant, a class or a cache. If it"
    " is ever changed, one aggregate or process has the data of another. Let evolve copy it, or make it immutable. If"
    " it never changes"
)
_TOO_LARGE = (
    "a {} is too large to check on each call that it shares nothing mutable with other states, and that only evolve"
    " changes it. Make all states immutable, or pass check_states=True, which is slow. If both rules hold"
)
_OPAQUE = (
    "a state holds a {}, whose contents cannot be checked. Keep plain data in the state instead. If it shares nothing"
    " mutable with other states, and only evolve changes it"
)
_CACHED = (
    "{} filled a cached property of a {}. If that value or its object is changed, the state in memory no longer"
    " results from the stored events. Use a plain property, or make both immutable. If the value is always up to date"
)
_HANDED_OUT = (
    "after {}, {} holds a {} of the state, through which the caller can change the state. Hand out a copy, or read"
    " the state of the result. If it is never used later"
)
_FORCED = (
    "a caller changed a frozen {} that a state holds, or evolve did: its attribute {!r} differs. Frozen objects are not"
    " copied, so a state in memory may no longer result from the stored events. Change a copy instead, such as"
    " dict(vars(state)), or use dataclasses.replace"
)
_HARMLESS = "{}. If the change does not matter, as in a cache"
_EMPTY = Seal(None, [])
_logger = logging.getLogger(__name__)


class Reports:
    """Tells of each kind of problem of one decider or process once.

    Args:
        name: the name of its `evolve`.

    Attributes:
        topics: the kinds that were told.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self.topics: set[str] = set()

    def fault(self, message: str, *, topic: str = "shared") -> None:
        """Warn of a fault."""
        if topic not in self.topics:
            self.topics.add(topic)
            warnings.warn(message, SharedStateWarning, stacklevel=5)

    def doubt(self, message: str, *, topic: str) -> None:
        """Log a possible fault. The message must end with the condition that makes it harmless."""
        if topic not in self.topics:
            self.topics.add(topic)
            remedy = "pass check_states=False to the Decider or Process of"
            _logger.warning("%s, %s %s. This is logged once", message, remedy, self._name)


class Watch:
    """Checks the states of one decider or process. Any thread may use it.

    Args:
        initial: the state before the first event.
        constants: the objects that are known to be common before `evolve` first runs.
        services: the objects that all states share, and that may change.
        reports: gets the findings.
        has_limit: whether a large mutable state is reported instead of checked.

    Attributes:
        first_seal: the seal of the initial state.
    """

    def __init__(self, initial: Any, constants: Parts, services: Parts, reports: Reports, *, has_limit: bool) -> None:
        self._initial, self._services, self._reports = initial, services, reports
        self._size_max = CHECKED_SIZE_MAX if has_limit else inf
        parts = new_frozen_parts(initial, None)
        self._are_frozen, self.first_seal = parts is not None, Seal(initial, parts or [])
        self._first_imprints = {key: Imprint([part]) for key, part in constants.items()}
        self._common: Parts = {id(initial): initial}  # those that a state has held
        self._lent: Seal | None = None

    @property
    def searches_states(self) -> bool:
        """Whether each call searches the whole state."""
        return not self._are_frozen

    def is_immutable(self, state: Any, seal: Seal | None) -> bool:
        """Return whether a seal shows that a state is immutable. Once force was used, it may have added anything."""
        is_sealed = seal is not None and seal.state is state
        return is_sealed and self._are_frozen and self._reports.topics.isdisjoint(("cache", "forced"))

    def admit(self, state: Any) -> None:
        """Note a state that `evolve` has not returned."""
        if self._are_frozen and new_frozen_parts(state, None) is None:
            self._are_frozen = False

    def sealed(self, state: Any, earlier: Seal | None) -> Seal:
        """Return the seal of a state, which takes the place of an earlier seal."""
        if earlier is not None and earlier.state is state:
            return earlier
        if state is self._initial:
            return self.first_seal
        if self._are_frozen and (seal := self._following(earlier or _EMPTY, state)):
            return seal
        self._are_frozen = False
        self.check(earlier)
        return self._seal_of(state, parts_of([state], self._services, self._size_max))

    def check(self, seal: Seal | None, *, skipped: Seal | None = None, reader: tuple[str, Any] | None = None) -> None:
        """Report the changes under a seal. `reader` is the name and the cause of a call that may have made them."""
        for part, attribute in () if seal is None else seal.changes(skipped):
            message = _FORCED.format(kind := type(part).__name__, attribute)
            if reader is not None:  # to know which, each command would need a second comparison
                message = f"{reader[0]} changed a {kind} of its state for a {type(reader[1]).__name__}, or {message}"
            if str(attribute).startswith("_"):
                self._reports.doubt(_HARMLESS.format(message), topic="cache")
            else:
                self._reports.fault(message, topic="forced")

    def turn_to(self, seal: Seal | None, *, is_lent: bool = False) -> None:
        """Check the last result before another state is used, because both may hold the same unknown constant."""
        lent, self._lent = self._lent, seal if is_lent else None
        if lent is not None and lent is not seal:
            self.check(lent)

    def read(
        self, name: str, state: Any, seal: Seal | None, cause: Any, function: Callable[..., Result], *arguments: Any
    ) -> Result:
        """Call a function that must only read a state. Reports give its name and the class of `cause`."""
        self.turn_to(seal)
        if seal is None and self._are_frozen:
            seal = self.sealed(state, None)
        if self._are_frozen:
            try:
                return function(*arguments)
            finally:
                self.check(seal, reader=(name, cause))
        self.check(seal)
        if (parts := self._parts_of([state])) is None:
            return function(*arguments)
        imprints = imprints_of(parts, with_frozen=True)
        counts = list(map(getrefcount, parts.values()))
        try:
            try:
                result = function(*arguments)
            finally:
                self._check_read(name, state, seal, cause, imprints)
                self._check_caches(name, imprints)
                self._check_cause(name, cause, parts)
        except Exception as error:
            if gained := _gained(parts, counts, imprints):
                self._check_kept(name, parts, gained - references_of(error, parts))
            raise
        if gained := _gained(parts, counts, imprints):
            holders = (parts_of([[result]], parts) or {}).values()
            self._check_kept(name, parts, gained - Counter(id(each) for part in holders for each in members_of(part)))
        return result

    def evolved(
        self, apply: Callable[[Iterable[Any], State], State], events: Iterable[Any], state: State, seal: Seal | None
    ) -> tuple[State, Seal | None]:
        """Return the state that `apply` computes from events and a state, and its seal if the given state has one."""
        events = list(events)
        self.turn_to(seal)
        if self._are_frozen:
            result = [apply(events, state)]  # a variable would be a reference that `held_elsewhere` cannot explain
            if state is self._initial:
                self._check_constants([state])
                self.check(self.first_seal)
            if result[0] is state or (seal is None and new_frozen_parts(result[0], state) is not None):
                return result[0], seal
            if seal is not None and (following := self._following(seal, result[0])):
                return result[0], following
            self._are_frozen = False
            self.check(seal)
            given = parts_of([state]) or {}
        else:
            self.check(seal)  # not afterwards: `evolve` may change a state of which results have copies
            own = self._parts_of([state])
            if own is None or (common := self._parts_of(list(self._common.values()))) is None:
                return (state := apply(events, state)), seal and Seal(state, [])
            imprints, given = imprints_of(common), own | common  # anew, because the program may update its tables
            result = [apply(events, state)]
            self._check_unchanged(imprints)
            self._check_caches("evolve", imprints)
        if parts := self._parts_of(result):
            self._check_entered(result, parts, given, events)
        return result[0], seal and self._seal_of(result[0], parts)

    def _following(self, earlier: Seal, state: Any) -> Seal | None:
        if seal := earlier.following(state):
            self.check(earlier, skipped=seal.base)
            self._check_constants(seal.parts)
        return seal

    def _seal_of(self, state: Any, parts: Parts | None) -> Seal:
        records = [part for part in (parts or {}).values() if is_record(type(part))]
        self._check_constants(records)
        return Seal(state, records)

    def _check_constants(self, parts: list[Any]) -> None:
        """Check the known constants among some frozen parts: they may have changed before they got a seal."""
        for key in filter(self._first_imprints.__contains__, map(id, parts)):
            for part in self._first_imprints[key].changed(surely=True):
                self._reports.fault(CHANGED.format(type(part).__name__), topic="forced")

    def _check_entered(self, result: list[Any], parts: Parts, given: Parts, events: list[Any]) -> None:
        """Find the common objects that have entered a state, which is the only element of `result`."""
        given |= {id(event): event for event in events}
        if not (entered := parts.keys() - given.keys()):
            return
        if not held_elsewhere(parts, entered, [result]):  # the usual case, which needs no search of the events
            return
        holders = [result, *(parts_of(given.values(), parts) or {}).values()]
        if not (held := held_elsewhere(parts, entered, holders)):
            return
        inside = parts_of(held, given) or {}
        self._services.update({key: part for key, part in inside.items() if _is_service(part)})
        for part in _mutable_among(parts_of(held, {*given, *self._services}) or {}):
            if id(part) in self._first_imprints:
                self._common[id(part)] = part
                self._check_unchanged([self._first_imprints[id(part)]])
                self._check_caches("evolve", [self._first_imprints[id(part)]])
            elif "common" not in self._reports.topics:  # only the first is kept, because a cache may have any number
                self._common[id(part)] = part
                self._reports.doubt(_COMMON.format(type(part).__name__), topic="common")

    def _check_unchanged(self, imprints: list[Imprint]) -> None:
        for imprint in imprints:
            for part in imprint.changed():
                self._reports.fault(CHANGED.format(type(part).__name__))

    def _check_caches(self, name: str, imprints: list[Imprint]) -> None:
        for imprint in imprints:
            for part in imprint.newly_caching():
                self._reports.doubt(_CACHED.format(name, type(part).__name__), topic="cached property")

    def _check_cause(self, name: str, cause: Any, parts: Parts) -> None:
        """Report the mutable parts of a state that are among the data of a command."""
        if is_constant(cause) or SCALARS.issuperset(map(type, members_of(cause))):
            return
        held = [each for holder in public_parts_of(cause).values() for each in members_of(holder) if id(each) in parts]
        for part in _mutable_among(parts_of(held, {*self._services, *self._common}) or {}):
            holder = f"its {type(cause).__name__}"
            self._reports.doubt(_HANDED_OUT.format(name, holder, type(part).__name__), topic="handed out")

    def _check_kept(self, name: str, parts: Parts, gained: Counter[int]) -> None:
        """Report the parts of a state with new references that the result or error of their reader does not explain."""
        for part in _mutable_among(parts_of(map(parts.get, gained), {*self._services, *self._common}) or {}):
            self._reports.doubt(_HANDED_OUT.format(name, "other code", type(part).__name__), topic="handed out")

    def _check_read(self, name: str, state: Any, seal: Seal | None, cause: Any, imprints: list[Imprint]) -> None:
        if changed := [part for each in imprints for part in each.changed()]:
            if seal is not None:
                seal.changes()  # or a caller would be blamed for them later
            public = public_parts_of(state)
            sure = [part for each in imprints for part in each.changed(surely=True) if id(part) in public]
            self._report_reader(name, cause, (sure or changed)[0], is_sure=bool(sure))

    def _report_reader(self, name: str, cause: Any, part: Any, *, is_sure: bool) -> None:
        message = (
            f"{name} changed a {type(part).__name__} of its state for a {type(cause).__name__},"
            f" so the state in memory no longer results from the stored events. Let {name} only read the state, and"
            " make the change in evolve"
        )
        if is_sure:
            self._reports.fault(message, topic=name)
        else:
            self._reports.doubt(_HARMLESS.format(message), topic="cache")

    def _parts_of(self, values: list[Any]) -> Parts | None:
        if (parts := parts_of(values, self._services, self._size_max)) is None:
            self._reports.doubt(_TOO_LARGE.format(type(values[-1]).__name__), topic="large")
        elif "opaque" not in self._reports.topics and (opaque := opaque_among(parts)):
            self._reports.doubt(_OPAQUE.format(type(opaque[0]).__name__), topic="opaque")
        return parts


def _gained(parts: Parts, counts: list[int], imprints: list[Imprint]) -> Counter[int] | None:
    """Return how many references each part has gained; None if none has, or if the state has changed."""
    if (now := list(map(getrefcount, parts.values()))) == counts or any(each.changed() for each in imprints):
        return None
    return Counter({key: new - old for key, new, old in zip(parts, now, counts, strict=True)})


def _mutable_among(parts: Parts) -> list[Any]:
    return [part for part in parts.values() if not is_frozen_class(type(part))]


def _is_service(part: Any) -> bool:
    """Return whether an object is shared on purpose: its `__deepcopy__` returns the object itself."""
    if not hasattr(type(part), "__deepcopy__"):
        return False
    copied, failed = deep_copy(part, {})
    return copied is part and not failed
