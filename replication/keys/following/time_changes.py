"""`TimeChanges`: tells readers which expiry times have changed, so that a new time costs the same however many exist.

The times are entries of a few large maps, the registers (`expiry_times.py`). A reader that compared a register with its
last copy would pay for all of its entries. So this module reads the keys from the operations that change a register.

The watch of a reader then reports two kinds of names:

* a key, whose time may have changed;
* a register, in which any time may have changed. This covers all that is not a plain assignment or removal: a snapshot,
  a deletion of the register, another type in its place, or operations that were set aside and are applied later.

Invariant: a reader that has read all registers once, and since then all that its watch has reported, has the same times
    as one that reads all registers now.
"""

from collections.abc import Iterable

from calliope.runtime.prefixes import PrefixIndex
from calliope.stores.versioned import Versioned
from crdts import CrdtError, Dot, LWWMap, Operation, VersionVector
from replication.keys.expiry_times import EXPIRY, register_of
from replication.keys.key_space import KeySpace
from replication.keys.states.endings import ANEW, FORGETS, RESUMES
from replication.keys.states.key_state import KeyState
from replication.keys.watching import PrefixWatch

_FORGETTING = frozenset({ANEW, FORGETS, RESUMES})
"""A change with one of these notes also affects what earlier operations have written."""


class TimeChanges(PrefixWatch):
    """Watches the registers, and passes each change on to the watches of the keys whose times it sets or removes."""

    def __init__(self, keys: KeySpace) -> None:
        super().__init__(EXPIRY)
        self._behind = keys.behind
        self._watches = PrefixIndex[PrefixWatch]()
        self._irregular: set[str] = set()  # the registers whose next change may affect keys that it does not name
        keys.watches.add_prefix(self)

    def open(self, prefix: str) -> PrefixWatch:
        """Return a new watch of the times of all keys with a prefix. End it with `drop`."""
        watch = PrefixWatch(prefix)
        self._watches.add(prefix, watch)
        if self.is_closed:
            watch.close()
        return watch

    def drop(self, watch: PrefixWatch) -> None:
        """Remove a watch. Removing it twice does nothing."""
        self._watches.discard(watch.prefix, watch)

    def note_read(self, state: KeyState) -> None:
        """Note the state in which a reader has found a register. Readers must call this for each that they read."""
        shows_map = state.current is not None and isinstance(state.current.shown, LWWMap)
        if state.unread or state.opaque or not shows_map:
            self.note_incomplete(state.key)

    def note_incomplete(self, register: str) -> None:
        """Let the next change of a register report all of it, because a reader could not read all that was reported."""
        self._irregular.add(register)

    def notify(self, key: str, origin: str | None, type_name: str = "") -> None:
        """Report a change of a register. If it has an origin, it is the last change that the log has brought."""
        is_regular = origin is not None and key not in self._irregular
        named = _keys_named_by(self._behind.of(key)[-1].change) if is_regular else None
        if named is None:
            self._irregular.discard(key)  # all readers look at it again
            for watch in self._watches:
                watch.notify(key, None)
            return
        for each in named:
            for watch in self._watches.of(each):
                watch.notify(each, None)

    def close(self) -> None:
        """Report that no time will change any more."""
        super().close()
        for watch in self._watches:
            watch.close()


def by_register(reported: Iterable[str]) -> dict[str, list[str] | None]:
    """Return the registers that a watch has reported, each with the keys to read in it; None: all keys."""
    registers: dict[str, list[str] | None] = {}
    for name in reported:
        if name.startswith(EXPIRY):
            registers[name] = None
        elif (keys := registers.setdefault(register_of(name), [])) is not None:
            keys.append(name)
    return registers


def _keys_named_by(change: Versioned) -> list[str] | None:
    """Return the keys whose times a change sets or removes; None if it does anything else."""
    if not _FORGETTING.isdisjoint(change.metadata):
        return None
    dot, version = Dot(change.writer, 1), VersionVector.wrap({change.writer: 1})  # only the arguments matter here
    keys = []
    for item in change.items:
        try:
            operation = Operation.from_payload(item.payload, dot, version)
        except CrdtError:
            return None
        match operation:
            case Operation(type_name="LWWMap", action="assign" | "remove", argument=[str(key), *_]):
                keys.append(key)
            case _:
                return None
    # `by_register` must find this register again from each key.
    is_unambiguous = all(register_of(key) == change.stream_id and not key.startswith(EXPIRY) for key in keys)
    return keys if is_unambiguous else None
