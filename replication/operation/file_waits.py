"""`FileWaits`: waits for files and their confirmations, for as long as that gets anywhere."""

from collections.abc import Callable
from contextlib import suppress
from math import inf

import anyio

from calliope.errors import JournalError
from calliope.runtime.event_loop import EventLoop
from calliope.runtime.waking import Changes
from replication.engine.files.peer import Peer
from replication.operation.file_upkeep import FileUpkeep
from replication.operation.syncing import LOOK_SECONDS, Syncing

NO_KEEPER = (
    "no connected member keeps files; that needs a hub, or a node that listens. "
    "Without a SQLite journal, that node needs files=FOLDER"
)

_UNFINISHED = "the transfer has not ended in time"


class FileWaits:
    """Each wait returns why it has failed, or an empty text. Without a deadline, it ends at the first obstacle."""

    def __init__(self, upkeep: FileUpkeep, syncing: Syncing, why_alone: Callable[[], str]) -> None:
        self._upkeep, self._syncing, self._why_alone = upkeep, syncing, why_alone
        self._exchange, self._stock = upkeep.exchange, upkeep.stock
        self._loop = EventLoop()

    async def fetch(self, file_id: str, deadline: float) -> str:
        """Wait until a file is here."""
        self._loop.check_running()  # before anything is sent, which would start tasks in the caller's loop
        exchange, puller, arrivals = self._exchange, self._exchange.puller, self._upkeep.arrivals

        def obstacle() -> str:
            if any(file_id in peer.available for peer in exchange.members):
                return puller.why_not(file_id)
            return self._no_keeper() or "no connected member has it yet"

        puller.awaited[file_id] += 1
        changes = arrivals.setdefault(file_id, Changes())
        try:
            exchange.note_change(file_id)
            return await self._wait(lambda _: file_id in self._stock.held, obstacle, deadline, changes)
        finally:
            puller.awaited[file_id] -= 1
            if not puller.awaited[file_id]:
                del puller.awaited[file_id], arrivals[file_id]
                puller.reconsider(file_id)

    async def meet_keeper(self, deadline: float) -> str:
        """Wait until a keeper has told all that it knows."""
        return await self._wait(lambda met: any(peer.keeps for peer in met), self._no_keeper, deadline)

    async def sync(self, deadline: float) -> str:
        """Wait until a keeper has the files of all records so far, and until a keeper has what its peers offer."""
        if not self._upkeep.has_started:
            return ""
        await self._upkeep.catch_up()
        reason = await self.meet_keeper(deadline) if self._exchange.keepers else await self._meet_all(deadline)
        offered = [each for peer in self._exchange.members for each in peer.available] if self._exchange.keeps else []
        return await self._send(deadline) or reason or await self._receive(offered, deadline)

    async def hand_over(self, deadline: float) -> str:
        """Confirm nothing more, and wait until keepers have confirmed all files anew.

        So of two keepers that leave together, at most one relies on the other, and that one then needs a third.
        """
        self._exchange.is_leaving = True
        await self._upkeep.catch_up()
        if not self._stock.owes or self._stock.used.keys().isdisjoint(self._stock.held):
            return ""
        # After a round with each peer, no earlier confirmation is on its way.
        if reason := await self.meet_keeper(deadline) or await self._meet_all(deadline):
            return f"its files are not confirmed: {reason}"
        self._stock.mark(self._stock.held & self._stock.used.keys(), is_unsent=True)
        return await self._send(deadline)

    def stay(self) -> None:
        """Confirm files again after a `hand_over`."""
        self._exchange.is_leaving = False
        for file_id in self._stock.held:
            self._exchange.note_change(file_id)

    async def _meet_all(self, deadline: float) -> str:
        return await self._wait(lambda met: len(met) == len(self._exchange.members), str, deadline)

    async def _send(self, deadline: float) -> str:
        stock, left = self._stock, [*self._stock.owed]

        def obstacle() -> str:
            if stock.owed.isdisjoint(stock.held):
                return f"the only copy of {left[-1]} is damaged; add it again, or remove it from its records"
            keepers = self._exchange.keepers
            is_refused = keepers and all(peer.their_refusal for peer in keepers)
            return f"{keepers[0].name} refuses: {keepers[0].their_refusal}" if is_refused else self._no_keeper()

        reason = await self._wait(lambda _: _is_drained(left, stock.owed.__contains__), obstacle, deadline)
        with suppress(JournalError):  # the upkeep reports it, and tries again
            await stock.save_marks()
        return reason and f"files are unsent ({len(stock.owed):,}): {reason}"

    async def _receive(self, left: list[str], deadline: float) -> str:
        def obstacle() -> str:
            refusals = [peer.our_refusal for peer in self._exchange.members if peer.available]
            return min(refusals, default="no connected member has them any more")

        reason = await self._wait(lambda _: _is_drained(left, self._exchange.puller.wants), obstacle, deadline)
        return reason and f"this node lacks files: {reason}"

    def _no_keeper(self) -> str:
        return "" if self._exchange.keepers else self._why_alone() or NO_KEEPER

    async def _wait(
        self,
        is_done: Callable[[list[Peer]], bool],
        obstacle: Callable[[], str],
        deadline: float,
        changes: Changes | None = None,
    ) -> str:
        """Wait for a condition, which gets the peers that have ended a round. An obstacle counts when all have."""
        self._loop.check_running()
        exchange, rounds, pause = self._exchange, dict[Peer, int](), LOOK_SECONDS / 32
        may_connect = self._syncing.patience()
        while True:
            self._upkeep.check_open()
            changed, members = (changes or exchange.reports).next(), exchange.members
            met = [peer for peer in members if peer.rounds_ended >= rounds.get(peer, inf)]
            if is_done(met):
                return ""
            rounds = {peer: rounds.get(peer) or exchange.begin_round(peer) for peer in members}
            reason, seconds = obstacle() if len(met) == len(members) else "", deadline - anyio.current_time()
            # A parting keeper may return at once: a space that wakes begins a new conversation.
            has_hope = (may_connect(not reason) or bool(exchange.parting)) and not exchange.keepers
            if seconds <= 0 or (reason and deadline == inf and not has_hope):
                return reason or _UNFINISHED
            pause = min(2 * pause, LOOK_SECONDS)
            with anyio.move_on_after(min(pause, seconds)):
                await changed.wait()


def _is_drained(left: list[str], is_open: Callable[[str], bool]) -> bool:
    """Return whether no file of a list is open. Settled ones leave its end, so that no call reads the whole list."""
    while left and not is_open(left[-1]):
        left.pop()
    return not left
