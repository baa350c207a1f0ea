"""`KeylessPeople`: tells which people were forgotten, and have not returned since."""

from collections.abc import Collection

from calliope.personal.forgetting import Erasures
from calliope.shared_keys.events import person_of
from calliope.shared_keys.shared_keys import SharedKeys


class KeylessPeople:
    """Keeps the names in the erasures of a journal, so that a question about other people needs no store."""

    def __init__(self, erasures: Erasures, shared: SharedKeys | None) -> None:
        self._erasures, self._shared, self._keyring = erasures, shared, erasures.keyring
        self._names: set[str] = set()
        self._number = self._generation = self._setbacks = 0

    async def among(self, subjects: Collection[str]) -> set[str]:
        """Return those subjects that an erasure names, and that have no key."""
        await self._read_erasures()
        shared = self._shared
        forgotten = {
            each for each in subjects if each in self._names or (shared and shared.ledger.notices_of(person_of(each)))
        }
        if not forgotten:
            return forgotten
        # Never from memory: the person may have returned in another process.
        forgotten.difference_update(await self._keyring.with_keys(forgotten))
        if shared is None:
            return forgotten
        await shared.catch_up()
        return {each for each in forgotten if not await self._keyring.left_of(shared.ledger.keys_of(person_of(each)))}

    async def _read_erasures(self) -> None:
        await self._keyring.refresh()
        generation, setbacks = self._keyring.generation(), len(self._keyring.setbacks)
        if (generation, setbacks) == (self._generation, self._setbacks):
            return
        if self._shared is not None:
            await self._shared.catch_up()
        after = self._number if setbacks == self._setbacks else 0  # a restored journal uses the numbers again
        erasures = await self._erasures.after(after)
        self._names.update(*[each.subjects or () for each in erasures])
        self._number, self._generation, self._setbacks = after + len(erasures), generation, setbacks
