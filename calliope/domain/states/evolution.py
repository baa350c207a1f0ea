"""`Evolution`: creates, evolves and copies the states of one decider or process, so that no two share anything.

`evolve` may change its state in place. That is harmless while the state belongs to one aggregate. But `evolve` can also
put *common* objects into it. After each event, the state gets its own copies of those that are parts of the initial
state, or collections among the defaults of a class. Other constants stay, because the program may compare them with
`is`. Only the direct members of the state are checked: a search of the whole state would make every event as slow as
a copy. If a common object that a state has held changes nevertheless, the next copy of a state warns.
"""

import warnings
from collections.abc import Callable, Iterable
from itertools import islice
from typing import Any, Generic, TypeVar

from calliope.domain.errors import SharedStateWarning
from calliope.domain.states.constants import Common, defaults_of, is_collection, named_by
from calliope.domain.unshared import deep_copy, is_mutable, members_of, mutable_parts, parts_in

State = TypeVar("State")
Event = TypeVar("Event")

MEMBERS_CHECKED_MAX = 32
"""A state that is a longer list, tuple, set or dict is a collection of data. Its members are not checked."""

PARTS_NOTED_MAX = 10_000
"""The number of parts of one common object that are recognised in a state, from the outside in."""

_COLLECTIONS = (list, tuple, set, frozenset, dict)


class Evolution(Generic[State, Event]):
    """The initial state and `evolve` of a decider or process.

    Args:
        initial: the state before the first event.
        evolve: returns the state after an event.
    """

    def __init__(self, initial: State, evolve: Callable[[State, Event], State]) -> None:
        self._given = initial, evolve
        self._evolve = evolve
        self._has_warned = False
        self._common: dict[int, Common] = {}
        self._watched: dict[int, Common] = {}
        self._classes: set[type] = set()
        self._note(initial, is_copied=True)
        self._watched.update(self._common)
        # A copy, because `evolve` may change the original through a global name.
        has_defaults = any(defaults_of(type(part)) for part in parts_in(initial))
        self._initial = self._copy(initial, {}) if has_defaults else self.copy(initial)
        for value in named_by(evolve):
            if isinstance(value, type):
                self._note_defaults(value)
            else:
                self._note(value, is_copied=_are_equal(value, initial))
        for part_id in mutable_parts(self._initial):  # these have no copies: with a warning, or on purpose
            self._common.pop(part_id, None)
            self._watched.pop(part_id, None)

    def __reduce__(self) -> tuple[Any, ...]:
        return Evolution, self._given  # the ids mean nothing to a copy

    def new_state(self) -> State:
        """Return the state before the first event."""
        return self.copy(self._initial)

    def state_after(self, events: Iterable[Event], state: State) -> State:
        """Return the state after further events. It may be the same object, and may contain parts of the events."""
        evolve, common, plain_class = self._evolve, self._common, None
        for event in events:
            state = evolve(state, event)
            if type(state) is not plain_class:
                if common or defaults_of(type(state)):
                    state = self._without_common(state)
                else:
                    plain_class = type(state)
        return state

    def copy(self, state: State) -> State:
        """Return a state that its user may change: the same object if it is immutable, otherwise a copy.

        Warns:
            SharedStateWarning: once, if a part cannot be copied, or a common object has changed.
        """
        copied = self._copy(state, {}) if is_mutable(state) else state
        for common in () if self._has_warned else tuple(self._watched.values()):
            if common.has_changed:
                self._warn(
                    f"a {type(common.value).__name__} that belongs to the initial state, a constant or the defaults of"
                    " a class was changed in place, so one aggregate or process may have the data of another. Create a"
                    " new one for each state, for example with default_factory; a class attribute that is shared on"
                    " purpose needs the annotation ClassVar"
                )
        return copied

    def _copy(self, state: State, kept: dict[int, Any]) -> State:
        copies = dict(kept)
        copied, shared = deep_copy(state, copies)
        if shared:
            self._warn(
                f"a state of class {type(state).__name__} cannot be copied completely: its {type(shared[0]).__name__}"
                " is shared with callers and other aggregates or processes, so a change to it reaches them all."
                " Keep it outside the state, or give the class that holds it a __deepcopy__"
            )
        for original_id, part in copies.items():
            if original_id != id(part):
                self._adopt_defaults(part)
                if original_id in self._common:  # deeper in the state than `_without_common` looks
                    self._watched[original_id] = self._common[original_id]
        return copied

    def _without_common(self, state: State) -> State:
        """Return a state that `evolve` has just returned, with copies in place of its common members."""
        if id(state) in self._common and self._needs_copy(state):
            return self._copy(state, {})
        self._adopt_defaults(state)
        if isinstance(state, _COLLECTIONS) and len(state) > MEMBERS_CHECKED_MAX:
            return state
        members = members_of(state)
        if self._common.keys().isdisjoint(map(id, members)):
            return state
        kept = {id(member): member for member in members if not self._needs_copy(member)}
        return state if all(id(member) in kept for member in members) else self._copy(state, kept)

    def _needs_copy(self, value: Any) -> bool:
        """Return whether a state needs a copy in place of a value. Watch the value if it is a common one."""
        if (common := self._common.get(id(value))) is None:
            return False
        if id(value) not in self._watched:
            self._watch(value)
        return common.is_copied

    def _adopt_defaults(self, part: Any) -> None:
        """Give an object its own copies of the collections of its class, and watch all its defaults."""
        if (defaults := defaults_of(type(part))) is None:
            return
        self._note_defaults(type(part))
        for value in defaults.values:
            self._needs_copy(value)
        for name in defaults.attributes:
            if name not in vars(part):
                vars(part)[name] = deep_copy(getattr(part, name), {})[0]

    def _note_defaults(self, value_class: type) -> None:
        if value_class not in self._classes and (defaults := defaults_of(value_class)) is not None:
            self._classes.add(value_class)
            for value in defaults.values:
                self._note(value, is_copied=is_collection(value))

    def _note(self, value: Any, *, is_copied: bool) -> None:
        for part in filter(is_mutable, islice(parts_in(value), PARTS_NOTED_MAX)) if is_mutable(value) else ():
            self._common.setdefault(id(part), Common(part, is_copied=is_copied))

    def _watch(self, value: Any) -> None:
        for part in islice(parts_in(value), PARTS_NOTED_MAX):
            if (common := self._common.get(id(part))) is not None:
                self._watched[id(part)] = common

    def _warn(self, message: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            warnings.warn(message, SharedStateWarning, stacklevel=4)


def _are_equal(first: Any, second: Any) -> bool:
    try:
        return type(first) is type(second) and bool(first == second)
    except Exception:  # arrays have no single answer
        return False
