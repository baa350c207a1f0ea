import shutil
import sqlite3
from contextlib import closing
from functools import partial

import anyio
import pytest

from calliope import Journal
from calliope.copying import back_up, restore
from calliope.domain import OutboxError
from calliope.domain.outbox import table
from calliope.domain.reacting import leader_election, silence
from calliope.runtime.instants import system_clock
from tests.helpers.outboxes import Placed, Registered, Shop, numbers
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until
from tests.unit.domain.away import AwayStore, journal_on
from tests.unit.domain.outbox.shops import interrupted

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("limit", [("BATCH_ROWS_MAX", 3), ("BATCH_BYTES_MAX", 1)])
async def test_each_stream_keeps_its_order_across_batches(shop, memory_journal, monkeypatch, limit):
    monkeypatch.setattr(table, *limit)
    for number in range(8):
        shop.add(f"order-{number % 2}", number)
    await shop.relay(memory_journal).catch_up()
    assert [await numbers(memory_journal, f"order-{each}") for each in (0, 1)] == [[0, 2, 4, 6], [1, 3, 5, 7]]


def before_next_batch(monkeypatch, action):
    """Run an action after a relay has read its rows, and before it marks them."""
    begin = table.Table.begin

    async def delayed(*arguments):
        monkeypatch.setattr(table.Table, "begin", begin)
        await action()
        return await begin(*arguments)

    monkeypatch.setattr(table.Table, "begin", delayed)


def before_next_append(journal, monkeypatch, action):
    """Run an action after a relay has made all its checks, and before the store gets its request."""
    append, actions = journal.store.append_jointly, [action]

    async def delayed(request):
        if actions:
            await actions.pop()()
        return await append(request)

    monkeypatch.setattr(journal.store, "append_jointly", delayed)


@pytest.mark.slow
async def test_a_running_relay_repeats_a_row_whose_answer_was_lost(shop):
    class LikeNats(AwayStore):
        append_jointly = None

    store = LikeNats()
    store.answers_lost = 1
    async with journal_on(store, system_clock) as journal, shop.relay(journal, poll_seconds=0.01).running():
        shop.add("order", 1, 2, 3)
        await until(lambda: not shop.rows)
        assert (await numbers(journal, "order"), store.answers_lost) == ([1, 2, 3], 0)


async def test_an_idle_relay_gives_up_its_turn_and_only_reads(shop, memory_journal, monkeypatch):
    statements, connect = [], sqlite3.connect

    def traced(*arguments, **options):
        connection = connect(*arguments, **options)
        connection.set_trace_callback(statements.append)
        return connection

    async def has_left():
        return not await memory_journal.store.snapshot_ids(after="calliope:turn", limit=1)

    shop.add("order", 1)
    monkeypatch.setattr(sqlite3, "connect", traced)
    async with shop.relay(memory_journal, poll_seconds=0.01).running():
        await until(lambda: numbers(memory_journal, "order"))
        await until(has_left)
        statements.clear()
        await until(lambda: len(statements) >= 3)
        assert await has_left()
    assert {each.split()[0] for each in statements} == {"SELECT"}
    assert len(set(statements)) == 1


@pytest.mark.slow
async def test_a_refused_row_stays_and_holds_back_only_its_stream(folder_in_memory, journal, caplog):
    shop = Shop(folder_in_memory / "shop.db", strict_order=False)
    await journal.replicated_event_stream("shared", Placed, replica_id="a", follows="observed").persist(Placed(0))
    (refused,) = shop.add("shared", 1)
    damaged, _ = shop.add("order-1", 2, 3)
    shop.execute(f"UPDATE calliope_outbox SET events = x'0000000090' WHERE event_id = '{damaged}'")
    shop.add("order-2", 4)
    relay = shop.relay(journal, poll_seconds=0.01)

    with pytest.raises(OutboxError, match="stream 'shared' waits: the stream is replicated"):
        await relay.catch_up()

    parked = await relay.parked()
    assert [each.event_id for each in parked] == [refused, damaged]
    assert refused in caplog.text
    assert "the row is damaged" in caplog.text
    assert (await numbers(journal, "order-1"), await numbers(journal, "order-2"), shop.rows) == ([], [4], 3)

    caplog.clear()
    async with relay.running():  # each start reports them again
        await until(lambda: damaged in caplog.text)
        for each in parked:
            await relay.discard(each)
        await until(lambda: not shop.rows)
    assert await numbers(journal, "order-1") == [3]
    for each in parked:
        await relay.discard(each)  # a second call does nothing


@pytest.mark.parametrize("is_moved", [False, True])
async def test_a_row_that_was_retried_cannot_be_discarded(folder_in_memory, journal, is_moved):
    shop = Shop(folder_in_memory / "shop.db")
    shop.add("order-1", 1)
    shop.execute("UPDATE calliope_outbox SET error = 'the stream is closed'")
    relay = shop.relay(journal)
    (row,) = await relay.parked()
    await relay.retry(row)
    if is_moved:
        await relay.catch_up()
    with pytest.raises(OutboxError, match="was retried, and is no longer parked; nothing was deleted"):
        await relay.discard(row)
    await relay.catch_up()
    assert await numbers(journal, "order-1") == [1]


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["kill", "restore"])
@pytest.mark.parametrize("removal", ["none", "archive", "archive whole", "delete old", "delete whole"])
async def test_a_repeated_row_is_never_stored_again(shop, folder_in_memory, cause, removal):
    async with Journal.open(folder_in_memory / "journal.db", archive=folder_in_memory / "archive.db") as journal:
        shop.add("order", 1)
        if cause == "kill":
            await interrupted(shop, journal, is_stored=True)
        else:
            backup = shutil.copy(shop.path, folder_in_memory / "backup.db")
            await shop.relay(journal).catch_up()
            shutil.copy(backup, shop.path)
        await journal.event_stream("order", Placed).persist(Placed(2))
        if removal.startswith("archive"):
            await journal.archive(stream_id="order", whole_streams=removal.endswith("whole"))
        if removal.startswith("delete"):
            await journal.delete_events(stream_id="order", whole_streams=removal.endswith("whole"))
        head = await journal.head()

        if removal.startswith("delete"):
            with pytest.raises(OutboxError, match="may have stored this row before"):
                await shop.relay(journal).catch_up()
        else:
            await shop.relay(journal).catch_up()

        assert (await journal.head(), shop.rows) == (head, int(removal.startswith("delete")))


@pytest.mark.slow
async def test_a_removal_holds_back_only_rows_that_it_may_concern(shop, journal):
    for stream_id in ("old", "other"):
        await journal.event_stream(stream_id, Placed).persist(Placed(0))
    shop.add("old", 1)
    shop.add("new", 2, 3)
    await interrupted(shop, journal, is_stored=False)
    shop.add("untried", 4)
    await journal.event_stream("new", Placed).persist(Placed(0))
    for stream_id in ("other", "new"):
        await journal.delete_stream(stream_id)
    relay = shop.relay(journal)

    with pytest.raises(OutboxError, match="stream 'new' waits"):
        await relay.catch_up()
    await relay.retry((await relay.parked())[0])
    await relay.catch_up()

    assert [await numbers(journal, each) for each in ("old", "new", "untried")] == [[0, 1], [2, 3], [4]]


async def test_a_row_does_not_reopen_a_closed_stream(shop, memory_journal):
    await memory_journal.event_stream("order", Placed).persist(Placed(0))
    shop.add("order", 1)
    await memory_journal.delete_stream("order", close=True)
    relay = shop.relay(memory_journal)
    with pytest.raises(OutboxError, match="the stream is closed"):
        await relay.catch_up()
    await memory_journal.reopen_stream("order")
    await relay.retry((await relay.parked())[0])
    await relay.catch_up()
    assert await numbers(memory_journal, "order") == [1]


async def test_a_stalled_relay_does_not_bring_a_deleted_stream_back(shop, memory_journal, monkeypatch, caplog):
    journal, begin, is_stalled, may_continue = memory_journal, table.Table.begin, anyio.Event(), anyio.Event()

    async def stall_once(*arguments):
        number = await begin(*arguments)
        if not is_stalled.is_set():
            is_stalled.set()
            await may_continue.wait()
        return number

    monkeypatch.setattr(table.Table, "begin", stall_once)
    for name, seconds in {"RENEW_SECONDS": 1e6, "LOST_SECONDS": 0.0, "LOOK_SECONDS": 0.01}.items():
        monkeypatch.setattr(leader_election, name, seconds)
    monkeypatch.setattr(silence, "RENEWALS_MIN", 0)
    shop.add("order", 1, 2)
    async with shop.relay(journal, poll_seconds=0.01).running():
        await is_stalled.wait()
        await shop.relay(journal).catch_up()
        assert await numbers(journal, "order") == [1, 2]
        await journal.delete_stream("order")
        may_continue.set()
        await until(lambda: "another one has taken over" in caplog.text)
        shop.add("order", 3)
        await until(lambda: not shop.rows)
    assert await numbers(journal, "order") == [3]


@pytest.mark.parametrize("stall", ["before its batch", "in its append"])
async def test_a_relay_that_missed_the_loss_of_its_turn_stores_no_removed_event(shop, journal, monkeypatch, stall):
    async def has_turn(turn, *_):
        await turn.watch()  # it joins the queue, but does not wait for the other relay
        return True

    async def take_over():
        await shop.relay(journal).catch_up()
        assert await numbers(journal, "order") == [1, 2]
        await journal.delete_stream("order")

    monkeypatch.setattr(leader_election.Turn, "come", has_turn)
    if stall == "in its append":
        before_next_append(journal, monkeypatch, take_over)
    else:
        before_next_batch(monkeypatch, take_over)
    shop.add("order", 1, 2)
    await shop.relay(journal).catch_up()
    assert (await numbers(journal, "order"), shop.rows) == ([], 0)


@pytest.mark.slow
async def test_a_removal_during_a_batch_parks_only_the_rows_of_a_closed_stream(folder_in_memory, journal, monkeypatch):
    shop = Shop(folder_in_memory / "shop.db", strict_order=False)
    await journal.event_stream("old", Placed).persist(Placed(0))
    shop.add("old", 1)
    shop.add("new", 2, 3)
    before_next_batch(monkeypatch, partial(journal.delete_stream, "old", close=True))
    with pytest.raises(OutboxError, match="stream 'old' waits: the stream is closed"):
        await shop.relay(journal).catch_up()
    assert (await numbers(journal, "old"), await numbers(journal, "new"), shop.rows) == ([], [2, 3], 1)


@pytest.mark.slow
async def test_a_repeated_row_is_not_stored_again_while_its_stream_is_being_deleted(shop, journal, monkeypatch):
    async def delete_late(*arguments, **options):
        async def finish():
            await delete(*arguments, **options)

        before_next_append(journal, monkeypatch, finish)
        await shop.relay(journal).catch_up()
        return await delete(*arguments, **options)

    await journal.event_stream("order", Placed).persist(Placed(0))
    shop.add("order", 1)
    await interrupted(shop, journal, is_stored=True)
    delete = journal.store.delete_stream
    monkeypatch.setattr(journal.store, "delete_stream", delete_late)
    await journal.delete_stream("order")
    assert (await numbers(journal, "order"), shop.rows) == ([], 0)


@pytest.mark.slow
async def test_a_restored_journal_is_reported_once_and_gets_the_waiting_rows(shop, tmp_path, caplog):
    async with Journal.open(tmp_path / "journal.db") as journal:
        shop.add("order", 1)
        await shop.relay(journal).catch_up()
        await back_up(tmp_path / "journal.db", tmp_path / "backup")
        shop.add("order", 2)
        await shop.relay(journal).catch_up()
    shop.add("order", 3)
    await restore(tmp_path / "backup", tmp_path / "restored.db")

    async with Journal.open(tmp_path / "restored.db") as journal:
        for _ in range(2):
            await shop.relay(journal).catch_up()
        assert await numbers(journal, "order") == [1, 3]
    assert caplog.text.count("lacks the events that outbox calliope_outbox moved after position 1") == 1


async def test_an_outbox_feeds_one_journal(shop, memory_journal):
    await shop.relay(memory_journal).catch_up()
    shop.add("order", 1)
    async with Journal.open("memory://") as other:
        with pytest.raises(OutboxError, match=f"feeds journal {memory_journal.id}") as refusal:
            await shop.relay(other).run()
        shop.execute(str(refusal.value).partition("run: ")[2])
        await shop.relay(other).catch_up()
        assert await numbers(other, "order") == [1]


@pytest.mark.parametrize(
    ("statement", "text"),
    [("DROP TABLE calliope_outbox_state", "create_table"), ("UPDATE calliope_outbox_state SET format = 2", "format 2")],
)
async def test_a_missing_or_newer_outbox_ends_the_run(shop, memory_journal, statement, text):
    shop.execute(statement)
    with pytest.raises(OutboxError, match=text):
        await shop.relay(memory_journal).run()


async def test_a_wrong_database_is_refused(shop, memory_journal, tmp_path):
    with pytest.raises(ValueError, match=r"not 'mysql://ada@localhost/shop'"):
        shop.outbox.relay(memory_journal, "mysql://ada:secret@localhost/shop")
    with pytest.raises(TypeError, match="not a NoneType"):
        shop.outbox.relay(memory_journal, None)
    with pytest.raises(OutboxError, match="there is no database"):
        await shop.outbox.relay(memory_journal, tmp_path / "missing.db").run()


@for_each_sample("outbox-1.sql")
async def test_the_stored_sample_is_moved(sample, tmp_path, memory_journal):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        connection.executescript(sample.read_text())
    shop = Shop(tmp_path / "shop.db")
    shop.add("order-1", 4)
    await shop.relay(memory_journal).catch_up()

    records = await memory_journal.records(event_type=Placed | Registered).run_collect()
    assert [(each.stream_id, each.data, list(each.tags), dict(each.metadata)) for each in records] == [
        ("order-1", Placed(1), ["shop"], {"till": 3}),
        ("order-1", Placed(2), ["shop"], {"till": 3}),
        ("order-1", Placed(3), [], {}),
        ("order-1", Placed(4), [], {}),
    ]
    assert (records[0].id, records[2].id) == ("first", "second")
