"""`SyncJournal` has the calls of a journal without `await`, from any thread."""

import gc
import logging
import os
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import anyio
import pytest

from calliope import ExpectedVersionError, Journal, JournalClosedError, JournalFormatError, with_metadata
from calliope.domain import Decider, InMemory, Projection, SqlView
from calliope.runtime.background_tasks import owned
from calliope.synchronous import SyncJournal, opening
from tests.unit.calliope.orders import Paid

TILL = Decider(0, lambda amount, total: Paid(amount), lambda total, event: total + event.amount)


@pytest.fixture
def journal():
    with SyncJournal.open("memory://") as journal:
        yield journal


def test_threads_share_streams_and_repositories(journal):
    tills = journal.repository(TILL, Paid, prefix="till-")
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda amount: tills.execute("1", amount), range(20)))
    assert tills.load("1").state == 190
    payments = journal.event_stream("till-1", Paid)
    assert sorted(event.amount for event in payments.query()) == list(range(20))
    with pytest.raises(ExpectedVersionError):
        payments.persist(Paid(1), expected_version=3)
    assert (payments.version(), journal.head()) == (20, 20)
    assert [summary.stream_id for summary in journal.streams(prefix="till-")] == ["till-1"]


def test_the_metadata_of_the_calling_thread_is_stored(journal):
    with with_metadata(user="ada"):
        journal.event_stream("a", Paid).persist(Paid(1))
    assert [record.metadata for record in journal.records()] == [{"user": "ada"}]


def test_nothing_is_opened_before_the_first_call_and_paths_are_kept(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    journal = SyncJournal.open("a.db", keys="keys.db")
    payments = journal.event_stream("a", Paid)
    assert os.listdir() == []
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir("elsewhere")
    payments.persist(Paid(1))
    journal.close()
    assert os.listdir() == []
    assert {"a.db", "keys.db"} <= set(os.listdir(tmp_path))


def test_bad_arguments_are_refused_at_once(journal):
    with pytest.raises(ValueError, match="mysql"):
        SyncJournal.open("mysql://host/shop")
    with pytest.raises(ValueError, match="stream_id"):
        journal.event_stream("", Paid)


def test_a_failed_opening_is_tried_again_and_leaves_no_thread(tmp_path):
    (path := tmp_path / "a.db").write_text("something else" * 100)
    journal, threads = SyncJournal.open(path), set(threading.enumerate())
    with pytest.raises(JournalFormatError):
        journal.head()
    assert "calliope-event-loop" not in {thread.name for thread in set(threading.enumerate()) - threads}
    path.unlink()
    with journal:
        assert journal.head() == 0


def test_closing_ends_the_calls_of_other_threads(journal):
    payments, sleeping = journal.event_stream("a", Paid), threading.Event()
    payments.persist(Paid(1))
    live = payments.live_query()
    assert next(live) == Paid(1)

    async def sleep(_):
        sleeping.set()
        await anyio.sleep_forever()

    with ThreadPoolExecutor(2) as threads:
        reader, sleeper = threads.submit(next, live), threads.submit(journal.call, sleep)
        sleeping.wait()
        journal.close()
        assert isinstance(reader.exception(), (JournalClosedError, RuntimeError))
        assert "cancelled this call" in str(sleeper.exception())
    with pytest.raises(JournalClosedError):
        payments.persist(Paid(2))


def test_a_projection_runs_in_the_background(journal):
    seen = []

    def amounts(journal: Journal):
        projection = Projection("amounts", journal, InMemory(list))
        projection.on(Paid)(lambda record, view: seen.append(record.data.amount))
        return projection

    view = journal.projection(amounts)
    with view.running():
        view.wait_for(journal.event_stream("a", Paid).persist(Paid(5)).position)
    assert seen == [5]


class Failing:
    def __init__(self, journal):
        pass

    def running(self):
        async def fail():
            await anyio.sleep(0.01)
            raise KeyError("broken")

        return owned(fail)


def test_a_failure_in_the_background_is_logged_at_once_and_raised_at_the_end(journal):
    logged, handler = threading.Event(), logging.Handler(logging.ERROR)
    handler.emit = lambda record: logged.set()
    logging.getLogger("calliope").addHandler(handler)
    try:
        with pytest.raises(KeyError, match="broken"), journal.running(Failing):
            assert logged.wait(60)
    finally:
        logging.getLogger("calliope").removeHandler(handler)


def test_a_worker_raises_a_failure_at_once(journal):
    with pytest.raises(KeyError, match="broken"):
        journal.run_until_stopped(Failing)


def test_a_block_opens_a_closed_journal_again_and_a_plain_call_does_not():
    journal = SyncJournal.open("memory://")
    tills, totals, journals = journal.repository(TILL, Paid), [], []
    tills.execute("1", 100)
    for _ in range(3):
        with journal:
            totals.append(tills.execute("1", 5).state)
            journals.append(weakref.ref(journal._opening.opened().journal))
        with pytest.raises(JournalClosedError):
            tills.execute("1", 5)
    assert totals == [105, 5, 5]  # entering an open journal keeps it
    gc.collect()
    assert journals[0]() is None


def test_a_journal_that_cannot_be_opened_again_stays_closed(tmp_path):
    journal = SyncJournal.open(tmp_path / "a.db")
    journal.close()
    (tmp_path / "a.db").write_text("no journal" * 100)
    with pytest.raises(JournalFormatError), journal:
        pass
    with pytest.raises(JournalClosedError):
        journal.head()


@pytest.mark.parametrize(("names", "warning_count"), [("aaa", 1), ("abc", 0)])
def test_many_views_of_one_projection_get_one_warning_and_stay_open(
    journal, tmp_path, monkeypatch, caplog, names, warning_count
):
    def make(name, opened):
        views.append(SqlView(tmp_path / f"{name}.db", "CREATE TABLE IF NOT EXISTS sale (product TEXT)"))
        return Projection(name, opened, views[-1])

    views = []
    monkeypatch.setattr(opening, "MANY_VIEWS", 2)
    for name in names:
        journal.projection(partial(make, name)).fetch("SELECT 1")
    assert caplog.text.count("keep the handle") == warning_count
    assert all(view.is_open for view in views)
