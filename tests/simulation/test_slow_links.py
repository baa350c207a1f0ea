"""On a slow link a backlog arrives at about the rate of the link, other messages pass, and people can see it."""

import logging
from functools import partial
from sys import maxsize

import anyio
import pytest

from crdts import LWWRegister
from replication import CatchUp, Transfer
from replication.core.links.delivery import Delivery
from replication.core.links.pace import Pace
from replication.core.messages import Leave, Question
from replication.core.snapshots.source import SnapshotSource
from replication.testing import NetworkFaults, Scenario, Schedule, draw_slow_links
from tests.simulation.slow_links import SlowLink

pytestmark = pytest.mark.slow

RATE = 2_500
"""20 kbit/s."""

BACKLOG_BYTES = 200_000
NEEDED_SECONDS = BACKLOG_BYTES / RATE

FORMS = {
    "entries": (200, False),
    "one entry": (1, False),
    "a snapshot": (200, True),
    "a snapshot of larger keys": (50, True),
    "a snapshot of one key": (1, True),
}


def catch_up(form: str, *, writes: bool = False, **link_options: float) -> tuple[float, int, float]:
    """Return how long the backlog takes, the bytes that the server sends, and the slowest write at two replicas."""
    count, is_snapshot = FORMS[form]
    results, write_seconds = [], [0.0]

    async def keep_writing(link: SlowLink) -> None:
        while True:
            await anyio.sleep(7)
            began = link.now
            await link.device.replicator.update("x", LWWRegister, lambda x: x.assign(1), replicas=2, timeout=900)
            write_seconds.append(link.now - began)

    async def script(link: SlowLink) -> None:
        await backlog(link, count, is_snapshot=is_snapshot)
        began, written = link.now, link.server.journal.store.vector
        async with anyio.create_task_group() as tasks:
            if writes:
                tasks.start_soon(keep_writing, link)
            await link.until(lambda: link.device.journal.store.vector.descends(written))
            results.extend([link.now - began, link.carried["server"]])
            await anyio.sleep(1)
            tasks.cancel_scope.cancel()

    SlowLink(script, **link_options).play()
    return *results, max(write_seconds)


async def backlog(link: SlowLink, count: int = 200, *, is_snapshot: bool = False) -> None:
    if not is_snapshot:
        await link.meet()
    await link.write(link.server, count, BACKLOG_BYTES // count)
    if is_snapshot:
        await link.compact()
    await link.connect()


@pytest.fixture
def without_pace(monkeypatch):
    monkeypatch.setattr(Pace, "window_bytes", maxsize)
    monkeypatch.setattr(Pace, "chunk_bytes", 2**40)
    monkeypatch.setattr(SnapshotSource, "_is_due", lambda *_: True)
    monkeypatch.setattr(Delivery, "is_stuck", lambda self, now, seconds: now - (self.oldest_sent_at or now) > seconds)


@pytest.mark.parametrize("form", FORMS)
def test_a_backlog_needs_little_more_time_and_bytes_than_the_link_does(form):
    seconds, byte_count, _ = catch_up(form)
    assert NEEDED_SECONDS < seconds < 1.3 * NEEDED_SECONDS
    assert byte_count < 1.2 * BACKLOG_BYTES


@pytest.mark.parametrize("form", ["entries", "a snapshot", "a snapshot of one key"])
def test_a_write_at_two_replicas_passes_a_backlog(form):
    seconds, _, write_seconds = catch_up(form, writes=True)
    assert 0.6 < write_seconds < 5
    assert seconds < 1.3 * NEEDED_SECONDS


def test_a_write_at_two_replicas_passes_a_backlog_that_was_one_commit():
    async def script(link: SlowLink) -> None:
        await link.meet()
        async with anyio.create_task_group() as tasks:
            for number in range(200):
                tasks.start_soon(partial(link.write, link.server, 1, 1_000, prefix=str(number)))
        written = link.server.journal.store.vector
        await link.connect()
        began = link.now
        while not link.device.journal.store.vector.descends(written):
            await link.device.replicator.update("x", LWWRegister, lambda x: x.assign(1), replicas=2, timeout=5)
            await anyio.sleep(2)
        assert link.now - began < 1.4 * NEEDED_SECONDS

    SlowLink(script).play()


@pytest.mark.parametrize("form", ["entries", "one entry", "a snapshot"])
@pytest.mark.usefixtures("without_pace")
def test_without_the_pace_a_backlog_is_sent_many_times(form):
    async def script(link: SlowLink) -> None:
        await backlog(link, FORMS[form][0], is_snapshot=FORMS[form][1])
        await anyio.sleep(NEEDED_SECONDS)
        assert link.carried["server"] > 5 * BACKLOG_BYTES

    SlowLink(script).play()


@pytest.mark.parametrize("form", ["entries", "a snapshot"])
def test_a_fast_link_loses_at_most_one_round_trip_to_the_pace(form, request):
    fast = {"bytes_per_second": 1e8, "round_trip_seconds": 0.05}
    paced = catch_up(form, **fast)[0]
    request.getfixturevalue("without_pace")
    assert paced <= catch_up(form, **fast)[0] + 0.061  # the result is looked at every 0.01 s


@pytest.mark.parametrize("is_snapshot", [False, True])
def test_a_link_with_round_trips_of_four_seconds_is_used_well(is_snapshot):
    async def script(link: SlowLink) -> None:
        if not is_snapshot:
            await link.meet()
        await link.write(link.server, 100, 10_000)
        if is_snapshot:
            await link.compact()
        await link.connect()
        assert await link.seconds_until_equal() < 1.7 * 80  # the first window alone would take 490 s

    SlowLink(script, 12_500, 4).play()


def test_two_backlogs_cross():
    async def script(link: SlowLink) -> None:
        await link.meet()
        await link.write(link.device, 100, 2_000)
        await link.write(link.server, 100, 2_000)
        await link.connect()
        assert await link.seconds_until_equal() < 1.3 * NEEDED_SECONDS
        assert max(link.carried.values()) < 1.2 * BACKLOG_BYTES

    SlowLink(script).play()


def test_nothing_is_repeated_when_a_fast_link_becomes_slow():
    async def script(link: SlowLink) -> None:
        await link.connect()
        await link.write(link.server, 100, 10_000, prefix="fast")
        await link.seconds_until_equal()
        link.bytes_per_second = RATE
        link.carried.clear()
        await link.write(link.server, 50, 4_000)
        assert await link.seconds_until_equal() < 1.3 * NEEDED_SECONDS
        assert link.carried["server"] < 1.2 * BACKLOG_BYTES

    SlowLink(script, 1e7, 0.2).play()


@pytest.mark.parametrize("is_snapshot", [False, True])
def test_data_that_compresses_well_opens_no_wide_window_for_random_data(is_snapshot):
    async def script(link: SlowLink) -> None:
        if not is_snapshot:
            await link.meet()
        await link.write(link.server, 200, 4_000, is_random=False, prefix="a")
        await link.write(link.server, 50, 4_000)
        if is_snapshot:
            await link.compact()
        written = link.server.journal.store.vector
        await link.connect()
        began = link.now
        while not link.device.journal.store.vector.descends(written):
            await link.device.replicator.update("x", LWWRegister, lambda x: x.assign(1), replicas=2, timeout=5)
            await anyio.sleep(2)
        assert link.now - began < 2 * NEEDED_SECONDS  # without compression: 5 times

    SlowLink(script).play()


# What people see ---------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_snapshot", [False, True])
def test_both_ends_report_a_slow_link_and_what_is_left(is_snapshot, caplog):
    caplog.set_level(logging.INFO, "calliope.replication")

    async def script(link: SlowLink) -> None:
        await backlog(link, is_snapshot=is_snapshot)
        await anyio.sleep(40)
        device, server = (await link.server.members())[1], (await link.device.members())[1]
        for transfer in (device.sending, server.receiving):
            assert transfer.is_slow
            assert 0.7 * RATE < transfer.bytes_per_second < 1.3 * RATE
            assert transfer.entries_left == 200 if is_snapshot else 90 < transfer.entries_left < 130
        assert device.receiving == server.sending == Transfer(0)
        await link.seconds_until_equal()
        await anyio.sleep(2)
        assert (await link.server.members())[1].sending == Transfer(0)
        link.network.cut("server", "device")
        await anyio.sleep(1)
        assert (await link.server.members())[1].sending is None

    SlowLink(script).play()
    for way in ("to device", "from server"):
        assert 3 <= sum(line.startswith(f"the link {way} is slow: ") for line in caplog.messages) <= 4
        assert sum(line.startswith(f"the slow transfer {way} has ended") for line in caplog.messages) == 1


def test_steady_writes_on_a_long_link_are_not_reported_as_slow(caplog):
    caplog.set_level(logging.INFO, "calliope.replication")

    async def script(link: SlowLink) -> None:
        await link.connect()
        for _ in range(100):
            await link.write(link.server, 1, 100)
            await anyio.sleep(0.2)
        assert (await link.server.members())[1].sending.entries_left

    SlowLink(script, 1e6, 1.0).play()
    assert "slow" not in caplog.text


@pytest.mark.parametrize("phase", ["entries", "snapshot"])
def test_a_first_sync_is_done_only_when_everything_is_here(phase):
    async def script(link: SlowLink) -> None:
        assert link.device.catch_up == CatchUp("waiting", 0, None)
        await backlog(link, 50, is_snapshot=phase == "snapshot")
        seen = []
        while link.device.journal.store.vector != link.server.journal.store.vector:
            seen.append(link.device.catch_up)
            await anyio.sleep(0.1)
        assert {each.phase for each in seen} == {"waiting", phase}
        assert all(each.entries_left != 0 and each.percent != 100 for each in seen)
        percents = [each.percent for each in seen if each.percent is not None]
        assert percents == sorted(percents)
        assert len(set(percents)) > 20 if phase == "entries" else seen[-1].snapshot.received_bytes > 150_000
        assert str(seen[len(seen) // 2]).endswith("over a slow link")
        await anyio.sleep(1)
        assert (link.device.catch_up, link.device.catch_up.percent) == (CatchUp("done", 50, 0), 100)
        link.network.cut("server", "device")
        await anyio.sleep(1)
        assert link.device.catch_up == CatchUp("waiting", 50, None)

    SlowLink(script).play()


# The core alone, with a network that reports parts of messages -----------------------------------------------------


def slow_pair() -> Scenario:
    scenario = Scenario("anna", "ben", faults=NetworkFaults((0.3, 0.3)))
    scenario.run_for(3)
    scenario.throttle("anna", "ben", RATE)
    return scenario


def sent(scenario: Scenario, kind: type, monkeypatch: pytest.MonkeyPatch) -> list:
    """Return a list that gets each message of a kind that is sent from now on."""
    network, messages = scenario.simulation.network, []
    send = network.send

    def note(sender, receiver, message):
        messages.extend([message] if isinstance(message, kind) else [])
        send(sender, receiver, message)

    monkeypatch.setattr(network, "send", note)
    return messages


def test_entries_are_not_repeated_while_their_acknowledgement_waits_behind_a_large_event():
    scenario = slow_pair()
    scenario.record_event("anna", BACKLOG_BYTES)
    for _ in range(5):
        scenario.record_event("ben", 1_000)
    scenario.run_for(NEEDED_SECONDS / 2)
    assert scenario.member_states("ben")["anna"] == "alive"
    ben = scenario.simulation.replicas["ben"].running.transfers
    assert ben.of("anna")[1] == Transfer(None, is_slow=True)  # no digest has named the event yet
    assert ben.catch_up == CatchUp("entries", 5, None, is_slow=True)
    scenario.run_for(NEEDED_SECONDS / 2 + 5)
    assert scenario.event_count("anna") == scenario.event_count("ben") == 6
    carried = scenario.simulation.network.carried_bytes
    assert carried["anna", "ben"] < 1.05 * BACKLOG_BYTES
    assert carried["ben", "anna"] < 5_000 + 100 * NEEDED_SECONDS


def test_an_answer_counts_after_it_has_waited_behind_a_large_event(monkeypatch):
    scenario = slow_pair()
    questions = sent(scenario, Question, monkeypatch)
    scenario.record_event("anna", BACKLOG_BYTES)
    token = scenario.ask("ben", "all")
    scenario.run_for(NEEDED_SECONDS + 2)
    assert scenario.is_over("ben", token)
    assert len(questions) < 20


def test_requests_to_leave_do_not_pile_up_while_the_answer_waits(monkeypatch):
    scenario = slow_pair()
    requests = sent(scenario, Leave, monkeypatch)
    scenario.record_event("anna", BACKLOG_BYTES)
    scenario.simulation.checks.removed.add("ben")
    ben = scenario.simulation.replicas["ben"]
    ben.do(ben.running.leave())
    scenario.run_for(NEEDED_SECONDS + 5)
    assert ben.running.has_left
    assert len(requests) < 35  # in 160 rounds


def test_every_story_converges_on_links_that_break_in_the_middle_of_a_message():
    schedules = [Schedule(seed, draw_plan=draw_slow_links) for seed in range(12)]
    assert sum(schedule.run().agreements for schedule in schedules) > 12
    assert sum(schedule.simulation.network.broken_transfers for schedule in schedules) > 12
