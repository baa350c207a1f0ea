"""A key store may wait for its server, so readers and writers ask it in worker threads."""

import threading
import traceback

import pytest

from calliope import Journal, Query, RecordedEvent
from calliope.domain import Decider, ProcessManager, Receptor, Repository, Send
from calliope.errors import StorageError
from calliope.personal.key_file import KeyFile
from calliope.testing import ManualClock
from tests.helpers.waiting import until
from tests.unit.personal.addresses import book
from tests.unit.personal.people import ADA, Happened, Moved, Registered, addresses_in
from tests.unit.personal.welcoming import WELCOMING, Reminded, Welcome

pytestmark = pytest.mark.anyio


class Watched:
    """A key store that notes from where the event loop calls it."""

    def __init__(self, file: KeyFile) -> None:
        self.on_the_loop, self.is_away, self.after_call = [], False, lambda: None
        for name in ("keys_of", "ids_of", "subjects", "add", "find", "destroy", "destroyed_count"):
            setattr(self, name, self._watched(getattr(file, name), threading.current_thread()))

    def _watched(self, method, loop):
        def call(*arguments):
            if threading.current_thread() is loop:
                self.on_the_loop.append([frame.name for frame in traceback.extract_stack(limit=14)])
            if self.is_away:
                raise StorageError("the server is away")
            self.after_call()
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
        shared = journal.replicated_event_stream("shared", Happened, replica_id="a", follows="observed")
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


def make_slow(journal: Journal, keys: Watched, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let each answer of the key store take long. Meanwhile, each read and write of the journal loses all keys."""
    now, keyring = [journal.keyring._now()], journal.keyring

    def pass_time() -> None:
        now[0] += 10

    def slow(method):
        async def call(*arguments, **options):
            result = await method(*arguments, **options)
            pass_time()
            keyring.clear()
            return result

        return call

    keyring._now, keys.after_call = lambda: now[0], pass_time
    for name in ("append", "append_jointly", "append_replicated", "read_stream", "read_all", "read_since_snapshot"):
        monkeypatch.setattr(journal.store, name, slow(getattr(journal.store, name)))


@pytest.mark.slow
async def test_the_event_loop_does_not_ask_after_a_long_wait(keys, monkeypatch):
    async with Journal.open("memory://", keys=keys) as journal:
        make_slow(journal, keys, monkeypatch)
        plain = journal.event_stream("plain", Happened)
        shared, other = (
            journal.replicated_event_stream("shared", Happened, replica_id=each, follows="observed") for each in "ab"
        )
        ada = Registered("ada", ADA)
        assert (await plain.persist(ada)).records[0].data == ada
        assert (await journal.persist_all(plain.change(ada)))[0].records[0].data == ada
        assert (await shared.persist(ada)).records[0].data == ada
        assert (await other.persist(Moved("ada", "GB"))).concurrent_updates[0].data == ada
        assert await plain.query().run_collect() == [ada, ada]
        assert len((await journal.read(Query(types=[Registered]), event_type=Registered)).records) >= 2
        for _ in range(3):
            await book(journal).execute("book", ada)
        for _ in range(2):
            await book(journal).execute("book", ada, command_id="repeated")
        assert (await book(journal).load("book")).state == {"ada": ADA}
        await addresses_in(journal)[0].catch_up()
        await journal.forget("ada")
        await journal.snapshots.save_snapshot("plain", ADA, sequence_number=2)
        assert (await book(journal).load("book")).state == {"ada": ""}
    assert keys.on_the_loop == []


@pytest.mark.slow
async def test_processes_and_receptors_never_ask_the_store_on_the_event_loop(keys, monkeypatch):
    clock, delivered = ManualClock(1_000_000), []

    async def deliver(stream_id: str, command: Welcome, /, *, command_id: str) -> None:
        delivered.append(command.address)

    def microseconds() -> int:
        return round(clock.now() * 1_000_000)

    def react(record: RecordedEvent[Registered]) -> Send:
        return Send(Welcome("grace", record.data.email), to="mails")

    async with Journal.open("memory://", keys=keys, clock=microseconds) as journal:
        make_slow(journal, keys, monkeypatch)
        manager = ProcessManager(
            journal, "welcome", WELCOMING, events=Registered | Reminded, commands=Welcome, deliver=deliver,
            clock=clock, wall_clock=microseconds,
        )  # fmt: skip
        receptor = Receptor(journal, "mails", react, events=Registered, commands=Welcome, deliver=deliver)
        await journal.event_stream("people", Registered).persist(Registered("ada", ADA))
        async with receptor.running():
            await until(lambda: len(delivered) == 1)
        async with manager.running():
            await until(lambda: len(delivered) == 2)
        await clock.advance(300)
        async with manager.running():
            await until(lambda: len(delivered) == 3)
    assert delivered == [ADA, ADA, f"{(ADA,)} {ADA}"]
    assert keys.on_the_loop == []


async def test_a_snapshot_does_not_count_as_missing_while_its_keys_are_away(keys):
    async with Journal.open("memory://", keys=keys) as journal:
        await journal.snapshots.save_snapshot("state", ADA, sequence_number=1)
        journal.keyring.clear()
        keys.is_away = True
        with pytest.raises(StorageError, match="away"):
            await journal.snapshots.load_snapshot("state", str)
