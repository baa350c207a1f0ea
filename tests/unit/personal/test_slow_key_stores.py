"""A key store may wait for its server, so readers and writers ask it in worker threads."""

import threading

import pytest

from calliope import Journal
from calliope.domain import Decider, Repository
from calliope.errors import StorageError
from calliope.personal.key_file import KeyFile
from tests.unit.personal.people import ADA, Happened, Registered, addresses_in

pytestmark = pytest.mark.anyio


class Watched:
    """A key store that notes which of its methods the event loop calls."""

    def __init__(self, file: KeyFile) -> None:
        self.on_the_loop, self.is_away = [], False
        for name in ("keys_of", "ids_of", "subjects", "add", "find", "destroy", "destroyed_count"):
            setattr(self, name, self._watched(getattr(file, name), threading.current_thread()))

    def _watched(self, method, loop):
        def call(*arguments):
            if threading.current_thread() is loop:
                self.on_the_loop.append(method.__name__)
            if self.is_away:
                raise StorageError("the server is away")
            return method(*arguments)

        return call


@pytest.fixture
def keys():
    with KeyFile(":memory:") as file:
        yield Watched(file)


@pytest.mark.slow
async def test_readers_writers_snapshots_and_views_never_ask_the_store_on_the_event_loop(keys):
    async with Journal.open("memory://", keys=keys) as journal:
        now = [journal.keyring._now()]
        journal.keyring._now = lambda: now[0]
        plain = journal.event_stream("plain", Happened)
        shared = journal.replicated_event_stream("shared", Happened, replica_id="a")
        decider = Decider(initial="", decide=lambda event, _: event, evolve=lambda _, event: event.email)
        customers = Repository(journal, decider, Registered, state_type=str, snapshot_every=1)
        ada = Registered("ada", ADA)
        for step in (
            *[lambda: plain.persist(ada), lambda: shared.persist(ada), lambda: customers.execute("ada", ada)] * 2,
            plain.query().run_collect,
            shared.query().run_collect,
            shared.live_query().run_first,
            journal.newest_records(prefix="plain").run_collect,
            lambda: journal.snapshots.save_snapshot("plain", ADA, sequence_number=2),
            lambda: journal.snapshots.save_snapshot("no stream", ADA, sequence_number=1),
            lambda: journal.snapshots.load_snapshot("plain", str),
            addresses_in(journal)[0].catch_up,
            lambda: journal.forget("ada"),
            lambda: customers.load("ada"),
            lambda: journal.erasures.after(0),
        ):
            now[0] += 10
            journal.keyring.clear()
            await step()
            assert keys.on_the_loop == [], step
        assert await plain.query().run_collect() == [Registered("ada", "")] * 2


async def test_a_snapshot_does_not_count_as_missing_while_its_keys_are_away(keys):
    async with Journal.open("memory://", keys=keys) as journal:
        await journal.snapshots.save_snapshot("state", ADA, sequence_number=1)
        journal.keyring.clear()
        keys.is_away = True
        with pytest.raises(StorageError, match="away"):
            await journal.snapshots.load_snapshot("state", str)
