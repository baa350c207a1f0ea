"""`EffectQueue`: the order in which the effects of a core are carried out.

The engine and the simulation both use this queue, so the order that is simulated is the order that ships. It does no
I/O: the caller stores what `next` returns and then calls `stored` or `failed`.

    Effects ──► add ──► persist ──► durable ──► send ──► read ──► refuse ──► announce

Invariant: a message is sent only after everything that its effects persist was stored, or has failed.
Invariant: a message never overtakes an earlier message that still waits for the store.
Invariant: when received entries cannot be stored, all entries that were received before the core learnt of the failure
    are discarded, because their causal past may be among the entries that failed. The core asks the peers to send all
    of them again.
"""

from collections import deque
from collections.abc import Callable, Iterator

from calliope.errors import ForkedLogError, LogGapError, MalformedEntryError
from crdts import MalformedOperationError
from replication.core.effects import (
    Announcement,
    Effects,
    Install,
    MergeStates,
    Persist,
    Reading,
    Receive,
    Refuse,
    Remember,
    Send,
    Stage,
)
from replication.core.replica import ReplicaCore
from replication.errors import MalformedStateError

RETRY_SECONDS = 1.0
"""How long the caller waits after the store has failed, before it stores anything else."""

FAULTS_OF_PEERS = (MalformedEntryError, ForkedLogError, LogGapError, MalformedOperationError, MalformedStateError)
"""Errors that mean that a peer sent something wrong. Any other error is a failure of the store."""

Action = Send | Reading | Refuse | Announcement
"""An effect that stores nothing."""


class EffectQueue:
    """Orders the effects of one core.

    Args:
        core: is told what was stored and what has failed.
        now: a monotonic clock, in seconds.
        act: carries out one action. It may call `add`.
    """

    def __init__(self, core: ReplicaCore, now: Callable[[], float], act: Callable[[Action], None]) -> None:
        self._core = core
        self._now = now
        self._act = act
        self._waiting: deque[Persist | Action] = deque()  # in the order in which they are carried out
        self._sends_waiting = 0  # how many steps in `_waiting` are a `Send`
        self._underway: list[Persist] = []  # the steps that `next` took from `_waiting` for the current commit
        self._reads: deque[Reading] = deque()  # the first one is being carried out
        self._single_receives = 0  # this many of the next receives are stored one by one, to find the wrong one

    def __iter__(self) -> Iterator[Persist]:
        """Iterate over everything that is not stored yet."""
        yield from self._underway
        for step in self._waiting:
            if type(step) is not Send and isinstance(step, Persist):  # most are messages, and unions are slow
                yield step

    def add(self, effects: Effects) -> None:
        """Carry effects out now if nothing has to be stored first; otherwise put them into the queue."""
        if effects.persist or (self._sends_waiting and effects.send):
            self._sends_waiting += len(effects.send)
            self._waiting += (*effects.persist, *effects.send, *effects.read, *effects.refuse, *effects.announce)
            return
        for send in effects.send:
            self._act(send)
        for read in effects.read:
            self._read(read)
        if effects.refuse or effects.announce:
            for action in (*effects.refuse, *effects.announce):
                self._act(action)

    def forget(self, peer: str) -> None:
        """Drop the messages for a peer whose connection is closed: they must not arrive over the next connection."""
        kept = [step for step in self._waiting if not (isinstance(step, Send) and step.peer == peer)]
        self._sends_waiting -= len(self._waiting) - len(kept)
        self._waiting = deque(kept)

    def next(self) -> Persist | None:
        """Carry out the actions that are due; return what to store next, in one commit, or None if nothing waits.

        Entries that several peers sent are returned together, as one `Receive` without a peer.
        """
        while self._waiting:
            step = self._waiting.popleft()
            if type(step) is not Send and isinstance(step, Persist):
                self._underway = [step]
                return self._joined(step) if isinstance(step, Receive) else step
            self._sends_waiting -= isinstance(step, Send)
            self._act(step)
        return None

    def stored(self) -> None:
        """Tell the core that the last result of `next` is durable."""
        done, self._underway = self._underway, []
        for persist in done:
            self._tell(persist)

    def failed(self, error: Exception) -> bool:
        """Handle that the last result of `next` was not stored; return whether to pause before the next commit.

        The caller then waits for `RETRY_SECONDS`. A peer is refused if the error is its fault, and only then.
        """
        lost, self._underway = self._underway, []
        is_fault_of_peer = isinstance(error, FAULTS_OF_PEERS)
        if is_fault_of_peer and len(lost) > 1:
            # The commit had entries from several peers. Store them one by one, so that only the wrong ones fail.
            self._single_receives = len(lost)
            self._waiting.extendleft(reversed(lost))
            return False
        first = lost[0]
        if isinstance(first, Receive):
            self._single_receives = 0
            # Later entries may build on the failed ones, so they fail too.
            lost += [step for step in self._waiting if isinstance(step, Receive)]
            self._waiting = deque([step for step in self._waiting if not isinstance(step, Receive)])
        for persist in lost:
            self.add(self._core.failed(self._now(), persist))
        if not isinstance(first, (Receive, Stage, MergeStates)):
            return False
        if is_fault_of_peer and not isinstance(first, MergeStates):  # staged states name no peer to refuse
            self._act(Refuse(first.peer, f"sent what cannot be stored: {error}"))
            return False
        return True

    def _read(self, read: Reading) -> None:
        """Carry out a read after those in progress.

        A page in memory is read within `act`, and its result can ask for the next page at once. So the reads run in a
        loop: with many small pages, nested calls would raise `RecursionError`.
        """
        self._reads.append(read)
        if len(self._reads) > 1:
            return  # a nested call: the loop of the outer call carries the read out
        try:
            while self._reads:
                self._act(self._reads[0])
                self._reads.popleft()
        finally:
            self._reads.clear()

    def _joined(self, first: Receive) -> Receive:
        """Return the next receives as one, as long as they follow each other directly and belong to no snapshot."""
        if self._single_receives:
            self._single_receives -= 1
            return first
        if not self._waiting:
            return first
        entries = list(first.entries)
        while first.snapshot is None and self._waiting:
            step = self._waiting[0]
            if not isinstance(step, Receive) or step.snapshot is not None:
                break
            entries += step.entries
            self._underway.append(step)
            self._waiting.popleft()
        return first if len(self._underway) == 1 else Receive("", tuple(entries))

    def _tell(self, persist: Persist) -> None:
        now = self._now()
        if isinstance(persist, Receive):
            self.add(self._core.stored(now, persist))
        elif isinstance(persist, Remember):
            self._core.remembered(persist)
        elif isinstance(persist, Stage):
            self.add(self._core.staged(now, persist))
        elif isinstance(persist, MergeStates):
            self.add(self._core.merged(now, persist))
        elif isinstance(persist, Install):
            self.add(self._core.installed(now, persist))
