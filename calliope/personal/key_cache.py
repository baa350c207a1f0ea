"""`KeyCache`: the keys that one journal uses, kept in memory for as long as they exist.

Invariant: a key that another process destroyed is not used for longer than `CHECK_SECONDS`. Within that time a process
may still read what the key protects, and encrypt new values with it, which are then forgotten as well. If the store
takes longer than that for each answer, its last answer counts.

Encrypting and decrypting run on the event loop, and ask the store for what they lack. A store on a server may keep them
waiting, so callers first await `prepare`, `fetch` or `refresh`, which ask in a worker thread. Only a synchronous call,
such as `PersistReply.records`, may leave a question for the event loop. It fails at once if the server is down.

A cancelled caller does not wait for the store, but its answer is still used. Callers take turns, and the next in turn
is the one nearest to its deadline: if each of them asked anew, none would succeed for as long as the load lasts.
"""

from collections.abc import Awaitable, Callable, Collection, Hashable, Iterable, Mapping, Sized
from functools import partial

import anyio

from calliope.errors import KeyStoreError
from calliope.limits import STREAM_ID_BYTES_MAX, checked_text
from calliope.personal.key_file import KeyFile
from calliope.personal.key_store import ON_EVENT_LOOP, ClosingKeyStore, Key, KeyStore
from calliope.runtime.recent import Recent
from calliope.runtime.threads import Threads

CHECK_SECONDS = 1.0
"""How long keys are used without looking whether one was destroyed."""

KEYS_REMEMBERED_MAX = 50_000

CLOSING_SECONDS = 1.0
"""How long closing waits for a running call to the keyring's own store on a server."""

_MARGIN_SECONDS = CHECK_SECONDS / 4
"""For at least this long after `refresh`, keys are used without a question on the event loop."""

IN_TURN = "destroyed_count and keys_of"
"""The topic of the calls that take turns; see `Threads.run`."""

_NEVER = float("-inf")


class KeyCache:
    """Has keys of a store at hand, and drops them when one was destroyed. It is the base of `Keyring`.

    Args:
        open_store, is_owner, now: see `Keyring`.
        threads: call the store.

    Attributes:
        setbacks: those of the journal. Its server may have lost keys together with events.
        clearings: how often the keys at hand were dropped.
        destroyed_at_start: ids of keys that were destroyed before `begin`. No state in memory has their data.
    """

    def __init__(
        self, open_store: Callable[[], KeyStore], threads: Threads, *, is_owner: bool, now: Callable[[], float]
    ) -> None:
        self.setbacks: Sized = ()
        self.destroyed_at_start: frozenset[bytes] = frozenset()
        self._losses = 0
        self._open_store = open_store
        self._is_owner = is_owner
        self._now = now
        self._opened: KeyStore | None = None
        self._lock = anyio.Lock()
        self._threads = threads
        self._by_subject: Recent[str, Key] = Recent(KEYS_REMEMBERED_MAX)
        self._secrets: Recent[bytes, bytes | None] = Recent(KEYS_REMEMBERED_MAX)
        self._wanted: dict[int, list[str]] = {}  # the subjects of each caller that waits
        self.clearings = self._writer_count = 0
        self._destroyed_here: frozenset[bytes] = frozenset()
        self._checked_at = 0.0  # when the last answered check began
        self._refreshed_at = _NEVER  # when the last `refresh` that had to wait ended
        self._checks_begun = self._last_answered = self._last_outdated = 0  # the checks in threads are numbered
        self._destroyed_count = self._count_at_start = self._rewrites = 0

    def open(self) -> None:
        """Open the store.

        Raises:
            KeyStoreError: it cannot be used.
        """
        self._opened = self._open_store()
        self.begin()

    def begin(self, destroyed: frozenset[bytes] = frozenset()) -> None:
        """Count from now on who is forgotten: there are no states in memory yet."""
        self.destroyed_at_start = destroyed
        self._destroyed_count = self._count_at_start = self._store.destroyed_count()
        self._checked_at = self._now()
        self._check_file()

    def close(self) -> None:
        """Forget the keys at hand, and close the store if it is the keyring's own."""
        store, self._opened = self._opened, None
        self._release(store)

    async def aclose(self) -> None:
        """Do what `close` does, after the running calls to the store. No further call begins."""
        store, self._opened = self._opened, None
        # A program closes its own store next, and a file would make the event loop wait for the call.
        must_wait = not self._is_owner or isinstance(store, KeyFile)
        try:
            with anyio.move_on_after(None if must_wait else CLOSING_SECONDS):
                await self._threads.wait_until_idle()
        finally:
            self._release(store)

    async def prepare(self, subjects: Iterable[str]) -> None:
        """Have the keys of these subjects at hand; new ones are made in a worker thread, many in one commit."""
        wanted = set(subjects)
        while True:
            clearings = self.clearings
            if missing := self._missing(wanted) if wanted else []:
                await self._make(missing)
            await self.refresh()  # second, because the wait for the keys may have been long
            # Keys that were just made can push others out. Of too many keys, some are never at hand.
            is_complete = not missing or len(wanted) > KEYS_REMEMBERED_MAX or self._by_subject.keys() >= wanted
            if not wanted or (clearings == self.clearings and is_complete):
                return

    async def refresh(self) -> None:
        """Look in a worker thread whether a key was destroyed, so that no reader or writer waits for it."""
        if self._now() - self._checked_at >= CHECK_SECONDS / 2:
            await self._check_in_thread(unless_within=CHECK_SECONDS / 2)
            # The answer may be from before an outage. A store that is always slow gets no third question.
            if self._is_due(CHECK_SECONDS - _MARGIN_SECONDS):
                await self._check_in_thread(unless_within=CHECK_SECONDS / 2)
            self._refreshed_at = self._now()
        self._check_server()

    def is_outdated(self, clearings: int) -> bool:
        """Return whether keys that were at hand when `clearings` was read must be fetched again before their use."""
        return clearings != self.clearings or self._now() - self._checked_at >= CHECK_SECONDS - _MARGIN_SECONDS

    @property
    def may_wait(self) -> bool:
        """Whether the store can keep a caller waiting. Only then do readers find out which keys to fetch."""
        return self._writer_count > 0 or self._threads.has_abandoned or not isinstance(self._opened, KeyFile)

    async def fetch(self, key_ids: Collection[bytes]) -> None:
        """Do what `load` does in a worker thread."""
        while True:
            clearings = self.clearings
            if missing := [key_id for key_id in set(key_ids) if key_id not in self._secrets]:
                await self._fetch(missing)
            await self.refresh()  # second, because the wait for the keys may have been long
            if clearings == self.clearings:
                return

    def load(self, key_ids: Collection[bytes]) -> None:
        """Have keys at hand, with one question to the store for all that are missing."""
        self._check()
        missing = [key_id for key_id in set(key_ids) if key_id not in self._secrets]
        if missing:
            self._keep(missing, on_event_loop(self._store.find, missing))

    def has(self, key_id: bytes) -> bool:
        """Return whether a key is in the store and not destroyed."""
        self.load([key_id])
        return self._secrets.get(key_id) is not None

    def generation(self) -> int:
        """Return a number that changes when a person was forgotten: states from before must be computed again."""
        self._check()
        return self._destroyed_count

    async def destroyed_count(self) -> int:
        """Ask the store for its count of destroyed keys. Afterwards this process uses none of them."""
        await self._check_in_thread(unless_within=_NEVER)
        return self._destroyed_count

    def hide(self, key_ids: Collection[bytes]) -> None:
        """Treat keys as destroyed in this process, and change nothing in the store."""
        self._destroyed_here |= set(key_ids)
        self.clear()

    async def has_forgotten(self) -> bool:
        """Tell whether a key was destroyed since `begin`, so that states in memory may be older."""
        await self.destroyed_count()
        await self.refresh()  # the answer may have taken long, and callers compare `generation` next
        return self._destroyed_count != self._count_at_start

    async def _make(self, subjects: list[str]) -> None:
        """Get the keys of subjects, together with those that other callers wait for."""
        self._wanted[id(subjects)] = subjects
        try:
            async with self._lock:
                await self._threads.wait_for_abandoned(IN_TURN)
                if not self._by_subject.keys() >= set(subjects):  # else an earlier caller got them
                    together = {each for some in self._wanted.values() for each in some if each not in self._by_subject}
                    remember = self._unless_cleared(self._remember)
                    await self._write(self._ask(IN_TURN, lambda: self._store.keys_of(together), remember))
        finally:
            del self._wanted[id(subjects)]

    async def _fetch(self, key_ids: list[bytes]) -> None:
        await self._threads.wait_for_abandoned(topic := frozenset(key_ids))
        if not self._secrets.keys() >= topic:  # else a cancelled caller has asked for them
            keep = self._unless_cleared(partial(self._keep, key_ids))
            await self._ask(topic, lambda: self._store.find(key_ids), keep)

    async def _check_in_thread(self, *, unless_within: float) -> None:
        """Return when a check has ended that began after this call, or at most `unless_within` seconds ago."""
        earlier = self._checks_begun

        def is_needed() -> bool:
            return self._last_answered <= max(earlier, self._last_outdated) and self._is_due(unless_within)

        async with self._lock:
            await self._threads.wait_for_abandoned(IN_TURN)
            while is_needed():
                self._checks_begun += 1
                note = partial(self._note_answer, self._checks_begun, self._now())
                await self._ask(IN_TURN, lambda: self._store.destroyed_count(), note)

    def _note_answer(self, number: int, checked_at: float, destroyed_count: int) -> None:
        if number > self._last_outdated:  # else this process has destroyed a key meanwhile
            self._last_answered = number
            if checked_at >= self._checked_at:  # else the event loop has got a newer answer
                self._note(checked_at, destroyed_count)

    def _note_own_destruction(self) -> None:
        self.clear()
        self._checked_at = self._refreshed_at = _NEVER
        self._last_outdated = self._checks_begun

    def _unless_cleared[T](self, use: Callable[[T], None]) -> Callable[[T], None]:
        """Return a function that ignores an answer if one of its keys may be destroyed by then."""
        clearings = self.clearings
        return lambda answer: use(answer) if clearings == self.clearings and self._opened is not None else None

    async def _ask[T](self, topic: Hashable, call: Callable[[], T], use: Callable[[T], None] | None = None) -> T:
        """Call the store in a worker thread; see `Threads.run`.

        The call waits for abandoned ones with its topic, so that calls that take turns do so after a cancellation too.
        It must look up `_store` in its thread, so that it fails if the keyring was closed meanwhile.
        """
        if self._threads.has_abandoned:
            await self._threads.wait_for_abandoned(topic)
        return await self._threads.run(call, topic, use)

    async def _write[T](self, call: Awaitable[T]) -> T:
        """Wait for a thread that changes the store. A file answers no question until it has synced."""
        self._writer_count += 1
        try:
            return await call
        finally:
            self._writer_count -= 1

    def _missing(self, subjects: Iterable[str]) -> list[str]:
        """Return the subjects without a key at hand, and check them: one question to the store serves many callers.

        Raises:
            ValueError: a subject is too long, or cannot be stored.
        """
        missing = [subject for subject in subjects if subject not in self._by_subject]
        for subject in missing:
            if subject:
                checked_text("the name of a person", subject, STREAM_ID_BYTES_MAX)
        return missing

    def _check(self) -> None:
        """Drop the keys at hand if one was destroyed."""
        now = self._now()
        if now - self._checked_at >= CHECK_SECONDS and now - self._refreshed_at >= _MARGIN_SECONDS:
            self._note(now, on_event_loop(self._store.destroyed_count))
        self._check_server()

    def _check_server(self) -> None:
        """Drop the keys at hand if a server may have lost them. A new event must not depend on such a key."""
        if (losses := len(self.setbacks) + getattr(self._opened, "disconnections", 0)) != self._losses:
            self._losses = losses
            self.clear()

    def _check_file(self) -> None:
        """Make sure that a file still has the keys at hand: nothing new may depend on a key that is only in memory."""
        if isinstance(self._opened, KeyFile) and (rewrites := self._opened.rewrites()) != self._rewrites:
            self._rewrites = rewrites
            self.clear()

    def _is_due(self, seconds: float) -> bool:
        return self._now() - self._checked_at >= seconds

    def _note(self, checked_at: float, destroyed_count: int) -> None:
        self._checked_at = checked_at
        if destroyed_count != self._destroyed_count:
            self._destroyed_count = destroyed_count
            self.clear()

    def _keep(self, asked: Collection[bytes], found: Mapping[bytes, bytes | None]) -> None:
        self._secrets.update(found)
        self._secrets.update(dict.fromkeys(self._destroyed_here.intersection(asked)))

    def _remember(self, keys: Mapping[str, Key]) -> None:
        for subject, key in keys.items():
            self._by_subject[subject] = key
            if key.id not in self._destroyed_here:  # the writer may read its event next
                self._secrets[key.id] = key.secret

    def _release(self, store: KeyStore | None) -> None:
        self.clear()
        if self._is_owner and isinstance(store, ClosingKeyStore):
            store.close()

    def clear(self) -> None:
        """Drop the keys at hand; the store is asked for them again."""
        self.clearings += 1
        self._by_subject.clear()
        self._secrets.clear()

    @property
    def _store(self) -> KeyStore:
        if self._opened is None:
            raise KeyStoreError("the journal is closed, and its keys with it")
        return self._opened


def on_event_loop[T](call: Callable[..., T], *arguments: object) -> T:
    """Call the store on the event loop, and let it know that."""
    token = ON_EVENT_LOOP.set(True)
    try:
        return call(*arguments)
    finally:
        ON_EVENT_LOOP.reset(token)
