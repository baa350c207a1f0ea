"""`Sweeping`: finds stored keys that need tidying, although no caller reads or changes them.

`Tidying` keeps its waiting keys in memory, and only so many. So the stored states are read once after each start, and
again after too many keys have waited. Nothing is urgent, because a key that does not change does not grow.
The sweep begins late, goes slowly, and leaves the cache alone.
"""

import logging

from calliope.errors import JournalClosedError, JournalError
from calliope.flow.clock import Clock
from calliope.runtime.threads import run_in_thread
from crdts import Crdt, MalformedOperationError
from replication.errors import MalformedStateError
from replication.keys.key_space import KeySpace
from replication.keys.states.key_state import EMPTY_BYTES, known_type
from replication.keys.states.record import DELETED
from replication.keys.writes.tidying import ROUND_SECONDS, Tidying

DELAY_SECONDS = 10.0
"""How long to wait before a sweep, so that it does not compete with the start; also how often to check for one."""

PAGE_KEYS = 1_000
"""How many names of keys to read in a round."""

ROUND_BYTES = 16 * 1024
"""About how many bytes of states to read in a round: some 50 small keys. A larger state is examined in a thread, and
a longer pause follows it."""

_log = logging.getLogger(__name__)


class Sweeping:
    """Shows stored states to `Tidying`.

    Args:
        keys: the keys of the journal.
        tidying: tidies the keys that are found.
        clock: measures the pauses.
    """

    def __init__(self, keys: KeySpace, tidying: Tidying, clock: Clock) -> None:
        self._keys = keys
        self._tidying = tidying
        self._clock = clock

    async def run(self) -> None:
        """Sweep whenever `Tidying` may have missed keys, until cancelled or the journal is closed."""
        is_first = True
        while True:
            await self._clock.sleep(DELAY_SECONDS)
            try:
                if self._tidying.take_missed() or is_first:
                    await self._sweep()
            except JournalClosedError:
                raise
            except JournalError as error:
                _log.warning("some keys are tidied only after they are next read or changed: %s", error)
            is_first = False

    async def _sweep(self) -> None:
        after = ""
        while page := await self._keys.store.states(after=after, limit=PAGE_KEYS, bodies=False):
            byte_count = 0
            for stored in page:
                if _can_be_untidy(stored.type_name.removeprefix(DELETED)):
                    byte_count += await self._examine(stored.key)
                if byte_count >= ROUND_BYTES:
                    await self._clock.sleep(ROUND_SECONDS * byte_count / ROUND_BYTES)
                    byte_count = 0
            await self._clock.sleep(ROUND_SECONDS)
            after = page[-1].key

    async def _examine(self, key: str) -> int:
        """Note a key if it is untidy, and return about how many bytes were read."""
        while not self._tidying.has_room:
            await self._clock.sleep(DELAY_SECONDS)
        try:
            with self._keys.loads.begun() as replaced:
                stored = await self._keys.store.load_state(key)
                if stored is not None and self._tidying.is_too_small(stored):  # if it grows, a checkpoint notes it
                    return EMPTY_BYTES + len(stored.body)
                built = None if stored is None else await self._keys.look_at(stored, replaced)
            state = built or await self._keys.look(key)
        except MalformedStateError as error:
            _log.debug("key %r was not tidied: %s", key, error)
            return 0
        is_shared = self._keys.cache.peek(key) is state  # then other tasks change it
        if is_shared or state.byte_count < ROUND_BYTES or not await run_in_thread(lambda: state.is_tidy):
            self._tidying.note(state)
        return state.byte_count


def _can_be_untidy(type_name: str) -> bool:
    """Return whether a type has anything that `Crdt.tidy` forgets."""
    try:
        return known_type(type_name)._waste is not Crdt._waste  # noqa: SLF001 - the hook behind `tidy`
    except MalformedOperationError:  # this program does not know the type
        return False
