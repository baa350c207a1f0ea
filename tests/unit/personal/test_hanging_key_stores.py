"""A cancelled call does not wait for a key store. What it leaves behind harms neither the program nor later calls."""

import threading
from collections import deque
from collections.abc import Awaitable, Callable

import anyio
import pytest
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal, KeyStoreError
from calliope.domain import Outbox, Repository
from calliope.personal.keyring import KEY_STORE_CALLS_MAX
from tests.helpers.waiting import PATIENCE_SECONDS, until
from tests.integration.deadlines.outages import Outage, mistakes_in
from tests.integration.deadlines.table import ADDING, REGISTERED, ROWS, Paid, emails_in, payments, people, shared
from tests.unit.personal.people import ADA, Registered
from tests.unit.personal.vault import Vault

pytestmark = pytest.mark.anyio

QUICK = ("personal persist", "personal query", "save_snapshot")


@pytest.mark.slow
@pytest.mark.parametrize("is_quick", [True, pytest.param(False, marks=pytest.mark.slow)])
async def test_calls_return_while_an_own_key_store_hangs(is_quick, tmp_path):
    vault = Vault()
    # Closing waits for the program's own store.
    rows = [row for row in ROWS if (row.name in QUICK) == is_quick and not row.name.startswith("closing")]
    outage = Outage("keys", lambda _: Vault(service_of=vault), vault.hanging, lead_seconds=0 if is_quick else 1)
    assert await mistakes_in(outage, rows, tmp_path) == {}


async def abandon(call: Callable[[], Awaitable[object]], once: Callable[[], object] = lambda: True) -> None:
    """Cancel a call when it waits, and a condition is true."""
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(call)
        await anyio.wait_all_tasks_blocked()
        await until(once, pause=0.001)
        tasks.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "call"),
    [
        ("keys_of", lambda journal: people(journal).persist(Registered("grace", ADA))),
        ("add", lambda journal: shared(journal).persist(Registered("grace", ADA))),
        ("find", emails_in),
        ("destroyed_count", Journal.forgotten_count),
    ],
)
async def test_a_question_is_not_asked_again_while_its_abandoned_call_runs(method, call):
    vault = Vault()
    async with Journal.open("memory://", keys=vault) as journal:
        journal.keyring._now = lambda: 0  # no check is due
        await people(journal).persist(REGISTERED)
        journal.keyring.clear()
        with vault.hanging():
            for _ in range(3):
                await abandon(lambda: call(journal), lambda: vault.running)
            await anyio.to_thread.run_sync(int)
            assert vault.running == [method]
        await call(journal)


@pytest.mark.slow
async def test_a_call_that_hangs_does_not_hold_up_other_keys():
    vault, is_stuck, answers = Vault(), threading.Event(), threading.Event()
    async with Journal.open("memory://", keys=vault) as journal:
        await people(journal).persist(REGISTERED)
        vault.delay = lambda: is_stuck.set() or answers.wait()
        await abandon(lambda: journal.keyring.find([bytes(16)]), is_stuck.is_set)
        vault.delay = int
        journal.keyring.clear()
        try:
            with anyio.fail_after(PATIENCE_SECONDS):
                assert await emails_in(journal) == [ADA]
        finally:
            answers.set()


@pytest.mark.slow
async def test_closing_waits_for_an_abandoned_call_and_lets_no_other_begin():
    vault = Vault()
    journal = await Journal.open("memory://", keys=vault).__aenter__()
    has_closed = anyio.Event()

    async def close() -> None:
        await journal.__aexit__(None, None, None)
        assert vault.running == []
        has_closed.set()

    async def write_late() -> None:
        with pytest.raises(KeyStoreError, match="closed"):
            await people(journal).persist(Registered("grace", ADA))

    async with anyio.create_task_group() as tasks:
        with vault.hanging():
            await abandon(lambda: people(journal).persist(REGISTERED), lambda: vault.running)
            vault.asked.clear()
            for work in (write_late, close):
                tasks.start_soon(work)
                await anyio.wait_all_tasks_blocked()
            assert not has_closed.is_set()
    assert vault.asked == []


@pytest.mark.slow
async def test_a_late_answer_is_used_unless_a_key_was_destroyed_meanwhile():
    vault = Vault()
    async with Journal.open("memory://", keys=vault) as journal:
        for is_destroyed in (False, True):
            journal.keyring.clear()
            vault.asked.clear()
            with vault.hanging():
                await abandon(lambda: people(journal).persist(REGISTERED), lambda: vault.running)
                if is_destroyed:
                    vault.file.destroy(vault.file.ids_of(["ada"]))
                    journal.keyring.clear()  # as each erasure does
            await people(journal).persist(REGISTERED)
            assert vault.asked.count("keys_of") == 1 + is_destroyed
        assert await emails_in(journal) == ["", ADA]


async def test_an_answer_from_before_an_outage_does_not_keep_a_destroyed_key_in_use():
    vault, found = Vault(), []
    async with Journal.open("memory://", keys=vault) as journal:
        await people(journal).persist(REGISTERED)
        now = [journal.keyring._now() + 10]
        journal.keyring._now = lambda: now[0]

        async def read() -> None:
            found.extend(await emails_in(journal))

        async with anyio.create_task_group() as tasks:
            with vault.hanging():
                tasks.start_soon(read)
                await until(lambda: "destroyed_count" in vault.running)
                vault.file.destroy(vault.file.ids_of(["ada"]))
                now[0] += 10
    assert found == [""]


@pytest.mark.slow
async def test_the_people_of_cancelled_writers_get_no_keys_later():
    vault = Vault()
    async with Journal.open("memory://", keys=vault) as journal:
        with vault.hanging():
            for name in ("first", "second"):
                await abandon(lambda name=name: people(journal).persist(Registered(name, ADA)), lambda: vault.running)
        await people(journal).persist(REGISTERED)
    assert sorted(vault.subjects()) == ["ada", "first"]


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
async def test_abandoned_rows_of_an_outbox_take_few_threads_and_none_of_the_application(tmp_path):
    vault, engine = Vault(), create_async_engine(f"sqlite+aiosqlite:///{tmp_path / 'shop.db'}")
    outbox = Outbox(Registered, keys=vault)
    async with engine.begin() as connection:
        await outbox.create_table_async(connection)
        await outbox.add_async(connection, "people", REGISTERED)
        before = threading.active_count()
        with vault.hanging():
            for name in map(str, range(2 * KEY_STORE_CALLS_MAX)):
                event = Registered(name, ADA)
                await abandon(lambda event=event: outbox.add_async(connection, "people", event), lambda: vault.running)
            assert anyio.to_thread.current_default_thread_limiter().borrowed_tokens == 0
            assert threading.active_count() <= before + KEY_STORE_CALLS_MAX
        assert len(await outbox.waiting_async(connection)) == 1
    await engine.dispose()
    assert set(vault.subjects()) <= {"ada", "0"}


class Load:
    """One request in each step. Deadlines, the store's delay and the keyring's clock count steps, not seconds."""

    DEADLINE_STEPS, ANSWER_STEPS, STEPS_MAX = 100, 5, 3_000

    def __init__(self, request: Callable[[int], Awaitable[object]]) -> None:
        self.step = self.successes_in_a_row = 0
        self._request = request
        self._scopes: deque[anyio.CancelScope] = deque()
        self._stepped = threading.Condition()

    def delay(self) -> None:
        with self._stepped:
            due = self.step + self.ANSWER_STEPS
            self._stepped.wait_for(lambda: self.step >= due, PATIENCE_SECONDS)

    def go_to(self, step: float) -> None:
        with self._stepped:
            self.step = step
            self._stepped.notify_all()

    async def advance(self, tasks: anyio.abc.TaskGroup) -> None:
        self.go_to(self.step + 1)
        self._scopes.append(scope := anyio.CancelScope())
        tasks.start_soon(self._run, self.step, scope)
        if len(self._scopes) > self.DEADLINE_STEPS:
            self._scopes.popleft().cancel()
        for _ in range(20):  # a busy machine must not give a step fewer turns of the loop
            await anyio.lowlevel.checkpoint()
        await anyio.sleep(0.001)

    async def _run(self, number: int, scope: anyio.CancelScope) -> None:
        with scope:
            await self._request(number)
        self.successes_in_a_row = 0 if scope.cancelled_caught else self.successes_in_a_row + 1


UNDER_LOAD = {
    "persist": lambda journal, n: payments(journal).persist(Paid(n)),
    "persist for new people": lambda journal, n: people(journal).persist(Registered(str(n), ADA)),
    "replicated persist for new people": lambda journal, n: journal.replicated_event_stream(
        str(n), Registered, replica_id="a", follows="observed"
    ).persist(Registered(str(n), ADA)),
    "query": lambda journal, _: emails_in(journal),
    "execute": lambda journal, n: Repository(journal, ADDING, Paid).execute(str(n), n),
    "save_snapshot": lambda journal, _: journal.snapshots.save_snapshot("people", ADA, sequence_number=1),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", UNDER_LOAD)
async def test_requests_succeed_again_under_steady_load_after_an_outage(name):
    vault = Vault()
    async with Journal.open("memory://", keys=vault) as journal, anyio.create_task_group() as tasks:
        await people(journal).persist(REGISTERED)
        load, began = Load(lambda number: UNDER_LOAD[name](journal, number)), journal.keyring._now() + 1
        journal.keyring._now, vault.delay = lambda: began + load.step / 100, load.delay
        with vault.hanging():
            while load.step < 1.5 * load.DEADLINE_STEPS:
                await load.advance(tasks)
        while load.successes_in_a_row < load.DEADLINE_STEPS and load.step < load.STEPS_MAX:
            await load.advance(tasks)
        has_recovered = load.successes_in_a_row >= load.DEADLINE_STEPS
        vault.delay = int
        load.go_to(load.STEPS_MAX * 2)
    assert has_recovered
