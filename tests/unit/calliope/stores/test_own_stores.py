"""A store of a user's own need not inherit from `Store`: it may stand alone, or wrap or subclass a store of ours."""

from dataclasses import dataclass

import pytest

from calliope import EventStore, Journal
from calliope.copying import copy_journal
from calliope.stores.adapting import REQUIRED, as_store
from calliope.stores.memory import MemoryStore
from calliope.testing import (
    ConditionalStoreContract,
    EventStoreContract,
    RemovingStoreContract,
    SearchingStoreContract,
)
from crdts import GCounter
from replication import Node
from replication.transports.memory import MemoryNetwork

pytestmark = pytest.mark.anyio

PLAIN = ["journal_id", "tail", *(name for name in vars(EventStore) if not name.startswith("_"))]


@dataclass
class Sold:
    cents: int


class Own:
    """Has only the named members."""

    def __init__(self, *names):
        store = MemoryStore()
        vars(self).update({name: getattr(store, name) for name in names})


class Audited:
    """Notes each call of `append`, and hands out all other members of a store."""

    def __init__(self, store):
        self.store, self.streams_written = store, []

    def __getattr__(self, name):
        return getattr(self.store, name)

    async def append(self, request):
        self.streams_written.append(request.stream_id)
        return await self.store.append(request)


def journal_on(store):
    async def open_store():
        return store

    return Journal(open_store)


class TestPlainStore(EventStoreContract):
    async def open_store(self, folder):
        return Own(*PLAIN)


class TestStoreWithOptionalMethods(ConditionalStoreContract, RemovingStoreContract, SearchingStoreContract):
    @pytest.fixture
    async def store(self):
        return Own(*PLAIN, "append_jointly", "remove_events", "delete_stream", "read_backwards")


async def test_a_journal_on_a_plain_store_writes_searches_and_is_copied():
    async with journal_on(Own(*PLAIN)) as journal, journal_on(Own(*PLAIN)) as target:
        for cents in (1, 2, 3):
            await journal.event_stream("sales", Sold).persist(Sold(cents))
        await copy_journal(journal, target)
        assert [record.data.cents for record in await target.newest_records(event_type=Sold).run_collect()] == [3, 2, 1]


async def test_a_journal_refuses_what_its_store_lacks_and_names_that_store():
    async with journal_on(Own(*PLAIN)) as journal:
        with pytest.raises(TypeError, match="Own cannot remove events"):
            await journal.delete_stream("sales")
        with pytest.raises(TypeError, match="Own does not support replicated streams"):
            journal.replicated_event_stream("sales", Sold, replica_id="berlin")


async def test_a_journal_uses_the_optional_methods_that_its_store_has():
    async with journal_on(Own(*PLAIN, "append_jointly", "remove_events", "delete_stream")) as journal:
        await journal.persist_all(*(journal.event_stream(name, Sold).change(Sold(1)) for name in "ab"))
        assert await journal.delete_stream("a")


async def test_a_node_runs_on_a_store_with_only_the_methods_of_a_replica_store():
    store = MemoryStore()
    members = {name: property(lambda _, name=name: getattr(store, name)) for name in REQUIRED}
    journal = journal_on(type("Replica", (), members)())
    async with MemoryNetwork() as network, Node(journal, network.transport("a", address="a"), replica_id="a") as node:
        await node.replicator.update("visits", GCounter, GCounter.increment)
        assert store.vector


async def test_a_program_reaches_its_wrapper_through_the_journal():
    async with journal_on(Audited(MemoryStore())) as journal:
        await journal.event_stream("sales", Sold).persist(Sold(1))
        assert journal.store.streams_written == ["sales"]


def test_a_wrapper_has_no_ability_that_the_store_in_it_lacks():
    store = as_store(Audited(MemoryStore()))
    assert (store.can_append_in_order, store.can_continue_log, store.is_on_server) == (False, False, False)
    assert (store.can_append_jointly, store.can_replicate) == (False, False)


async def test_a_method_that_is_replaced_after_the_opening_is_used():
    async with journal_on(own := Own(*PLAIN)) as journal:
        own.append = (audited := Audited(Own(*PLAIN))).append
        await journal.event_stream("sales", Sold).persist(Sold(1))
        assert audited.streams_written == ["sales"]


def test_a_subclass_needs_no_adapter_and_gives_up_a_method_with_none():
    class Unconditional(MemoryStore):
        append_jointly = None

    store = Unconditional()
    assert as_store(store) is store
    assert (store.can_append_jointly, store.can_search) == (False, True)
