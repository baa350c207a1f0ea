"""Applying a snapshot once all of it is staged: part by part, from our own disk.

It needs no other replica, so two replicas can never wait for each other. Until it is finished, our states contain more
than our vector says, so this replica is not *whole*. It passes nothing on, because entries written meanwhile may depend
on operations that only the states contain. After a crash or a full disk the takeover starts again. Parts that were
applied before are applied again, which changes nothing.
"""

from crdts import VersionVector
from replication.core.effects import Effects, Install, MergeStates, ReadStaged, Receive
from replication.core.holdings import Holdings
from replication.core.messages import SnapshotChunk
from replication.core.snapshots.bootstrap import Staged


class Takeover:
    """Merges the staged states, stores the staged entries, and then records that everything up to the cut is held.

    Args:
        holdings: what this journal holds.
    """

    def __init__(self, holdings: Holdings) -> None:
        self._holdings = holdings
        self._staged: Staged | None = None
        self._number = 0  # the current part, from 1 on; `part_count + 1` is the last step, `Install`
        self._is_busy = False  # whether a read or a commit of that step is under way

    @property
    def is_under_way(self) -> bool:
        """Whether a snapshot is being applied."""
        return self._staged is not None

    @property
    def cut(self) -> VersionVector | None:
        """The cut of the snapshot that is being applied, or None."""
        return None if self._staged is None else self._staged.cut

    @property
    def percent(self) -> int:
        """How much is applied. The last step, which records the cut, counts like a part."""
        return 0 if self._staged is None else 100 * (self._number - 1) // (self._staged.part_count + 1)

    def begin(self, staged: Staged) -> None:
        """Prepare to apply a complete snapshot. The next call of `go_on` starts it."""
        self._staged = staged
        self._number = 1
        self._is_busy = False
        self._holdings.is_whole = False

    def go_on(self, effects: Effects) -> None:
        """Apply the next part, unless one is being applied."""
        staged = self._staged
        if staged is None or self._is_busy:
            return
        self._is_busy = True
        if self._number <= staged.part_count:
            effects.read.append(ReadStaged(self._number))
        else:
            effects.persist.append(Install(staged.cut))

    def loaded(self, chunk: SnapshotChunk | None, effects: Effects) -> None:
        """Apply a part that was read. None means that it could not be read; the next round tries again."""
        staged = self._staged
        if staged is None or chunk is None:
            self._is_busy = False
            return
        # Some entries may be in the log already: another peer sent them, or they were applied before a crash.
        lacking = tuple([e for e in chunk.entries if e.number > self._holdings.vector[e.log_id]])
        if chunk.states:  # a part has either states or entries, never both
            effects.persist.append(MergeStates(chunk.states))
        elif lacking:
            # `Outcomes` subtracts these bytes after every `Receive`, whether it was stored or has failed.
            self._holdings.waiting_bytes += sum([len(entry.body) for entry in lacking])
            effects.persist.append(Receive("", lacking, staged.cut))
        else:
            self.done(effects)

    def done(self, effects: Effects) -> None:
        """Note that a part was applied, and continue with the next one."""
        self._number += 1
        self._is_busy = False
        self.go_on(effects)

    def failed(self) -> None:
        """Note that a part could not be applied; the next round tries again."""
        self._is_busy = False

    def installed(self, vector: VersionVector) -> None:
        """Note that the whole snapshot is applied."""
        self._staged = None
        self._is_busy = False
        self._holdings.install(vector)
