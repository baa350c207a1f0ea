"""The machine of `replicated_journals.py`, with one of the journals on PostgreSQL."""

from itertools import count

from calliope import Journal
from calliope.stores.replica_store import ReplicaStore
from tests.property.choices import Choices
from tests.property.machines import rule
from tests.property.replicated_journals import REPLICAS, STREAMS, ReplicatedJournals, _new_memory_store
from tests.unit.calliope.replicas import store_of

ON_SERVER = "berlin"


class PostgresReplicatedJournals(ReplicatedJournals):
    """Runs the steps on one journal in memory for each of two replicas, and on two of one schema for the third."""

    url: str

    async def begin(self, choices: Choices) -> None:
        self.url = self.new_url()
        self.turns = count()
        for replica_id in REPLICAS:
            if replica_id != ON_SERVER:
                await self.enter(replica_id, Journal(_new_memory_store))
        await self.enter_both()

    def new_url(self) -> str:
        raise NotImplementedError

    async def enter_both(self) -> None:
        self.both = [Journal.open(self.url) for _ in range(2)]
        for journal in self.both:
            await journal.__aenter__()
        self.journals[ON_SERVER], self.journals["beside"] = self.both
        for stream in STREAMS:
            self.replace_handles(ON_SERVER, stream)
        self.models["beside"] = self.models[ON_SERVER]
        self.stores[ON_SERVER] = self.freshest()

    def freshest(self) -> ReplicaStore:
        return max(map(store_of, self.both), key=lambda store: store.log_tail.position)

    def journal_of(self, replica_id: str, stream: str, slot: int) -> Journal:
        if replica_id != ON_SERVER:
            return super().journal_of(replica_id, stream, slot)
        return self.both[(STREAMS.index(stream) + slot) % 2]

    async def send_entries(self, origin: str, receiver: str, entry_count: int) -> None:
        self.stores[ON_SERVER] = fresh = self.freshest()
        page = await self.stores[origin].read_log(have=self.stores[receiver].vector, after=0, bytes_max=1_000_000)
        taker = store_of(self.both[next(self.turns) % 2]) if receiver == ON_SERVER else self.stores[receiver]
        await taker.receive(page.entries[:entry_count])
        self.stores[ON_SERVER] = self.freshest()
        assert self.stores[ON_SERVER].log_tail.position >= fresh.log_tail.position

    @rule(killed=[False, True])
    async def reopen(self, killed: bool) -> None:
        """Open both journals again, before or after the open ones are closed."""
        before, vector = self.both, self.freshest().vector
        if not killed:
            await self.leave(before)
        await self.enter_both()
        for journal in self.both:
            assert store_of(journal).vector == vector
        for stream in STREAMS:
            await self.write(ON_SERVER, stream, 1)  # what was observed and written before is known at once
        if killed:
            await self.leave(before)

    async def leave(self, journals: list[Journal]) -> None:
        for journal in journals:
            await journal.__aexit__(None, None, None)

    @rule()
    async def converge(self) -> None:
        await store_of(self.both[0]).remember("turn", b"")  # a commit reads what the other journal wrote
        await super().converge()
