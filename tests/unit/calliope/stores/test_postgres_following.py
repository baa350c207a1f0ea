"""When the parts of a process ask for the primary, when they wait for the answer, and what they conclude."""

from concurrent.futures import Future
from types import SimpleNamespace

import pytest

from calliope.stores.postgres.client import following, hosts, takeover
from calliope.stores.postgres.client.following import Place, PrimaryTracker
from calliope.stores.postgres.client.takeover import Server

OLD = Server("1", is_standby=False, is_pooled=False, timeline=1)
NEW = Server("2", is_standby=False, is_pooled=False, timeline=2)
STANDBY = Server("3", is_standby=True, is_pooled=True)

ONE = {"host": "db", "dbname": "shop"}
BOTH = {"host": "a,b", "dbname": "shop", "target_session_attrs": "read-write"}


class World:
    """A clock, and the questions that were asked."""

    def __init__(self) -> None:
        self.now, self.asked = 100.0, list[Future[Server | None]]()

    def part(self, settings, server) -> PrimaryTracker:
        part = PrimaryTracker(Place.of(settings), lambda _: self.asked.append(Future()) or self.asked[-1])
        part.reached(server, self.now)
        return part

    def use(self, part, server, *, after=0.0) -> str:
        self.now += after
        if part.is_pending(server, None):
            return "waits"
        return "leaves" if part.is_replaced(server, None) else "stays"


@pytest.fixture
def world(monkeypatch):
    world = World()
    monkeypatch.setattr(following, "time", SimpleNamespace(monotonic=lambda: world.now))
    monkeypatch.setattr(takeover, "_replaced", set())
    monkeypatch.setattr(hosts, "_primaries", {})
    following._watch_of.cache_clear()
    yield world
    following._watch_of.cache_clear()


def test_busy_parts_never_wait_and_share_one_question_in_five_seconds(world):
    parts = [world.part(ONE | {"user": name, "port": port}, OLD) for name, port in [("a", ""), ("b", "5432")] * 5]
    for _ in range(60):
        assert {world.use(part, OLD, after=0.1) for part in parts} == {"stays"}
        for answer in world.asked:
            if not answer.done():
                answer.set_result(OLD)
    assert len(world.asked) == 11


def test_after_a_pause_a_part_waits_for_the_answer(world):
    part = world.part(ONE, OLD)
    assert world.use(part, OLD, after=10.1) == "waits"
    world.asked[0].set_result(NEW)
    assert world.use(part, OLD) == "leaves"


def test_a_question_that_hangs_delays_a_part_only_once(world):
    part = world.part(ONE, OLD)
    assert [world.use(part, OLD, after=each) for each in (60, 2, 1.1, 5)] == ["waits", "waits", "stays", "stays"]


@pytest.mark.parametrize("answer", [None, STANDBY])
def test_without_another_primary_nothing_changes(world, answer):
    part = world.part(ONE, OLD)
    world.use(part, OLD, after=6)
    world.asked[0].set_result(answer)
    assert world.use(part, OLD) == "stays"
    part.reached(NEW, world.now)
    world.use(part, OLD, after=6)
    world.asked[1].set_result(answer)
    assert world.use(part, OLD) == "leaves"


def test_a_new_connection_of_one_part_moves_the_others_but_a_slow_older_one_does_not_move_them_back(world):
    writer, reader = world.part(ONE, OLD), world.part(ONE, OLD)
    world.now += 1
    writer.reached(NEW, world.now)
    writer.reached(OLD, world.now - 0.5)
    assert (world.use(reader, OLD), world.use(writer, NEW), world.asked) == ("leaves", "stays", [])


def test_an_old_connection_of_a_pool_is_no_answer(world):
    journal, view = world.part(ONE, NEW), world.part(ONE, NEW)
    world.now += 1
    view.reached(OLD, None)
    assert (world.use(journal, NEW), world.use(view, OLD)) == ("waits", "waits")
    for answer in world.asked:
        answer.set_result(NEW)
    assert (world.use(journal, NEW), world.use(view, OLD)) == ("stays", "leaves")


def test_roles_that_a_pooler_leads_to_different_servers_leave_each_other_alone(world):
    first, second = world.part(ONE, OLD), world.part(ONE, NEW)
    assert (world.use(first, OLD), world.use(second, NEW)) == ("stays", "stays")


def test_a_connection_to_a_standby_asks_nothing(world):
    assert (world.use(world.part(ONE, STANDBY), STANDBY, after=60), world.asked) == ("stays", [])


def test_of_two_primaries_the_higher_timeline_wins_even_if_it_answers_late(world):
    part = world.part(BOTH, OLD)
    assert world.use(part, OLD) == "waits"
    world.asked[0].set_result(OLD)
    assert world.use(part, OLD, after=1.1) == "stays"
    world.asked[1].set_result(NEW)
    assert (world.use(part, OLD), hosts.primary_first(BOTH)["host"]) == ("leaves", "b,a")


def test_a_missed_question_leads_no_part_back_to_the_old_primary(world):
    part = world.part(BOTH, NEW)
    for answers in ([OLD, NEW], [OLD, None]):
        world.use(part, NEW, after=6)
        for future, answer in zip(world.asked[-2:], answers, strict=True):
            future.set_result(answer)
        assert (world.use(part, NEW), hosts.primary_first(BOTH)["host"]) == ("stays", "b,a")


@pytest.mark.parametrize("answer", [None, OLD], ids=["fails", "is slow"])
@pytest.mark.parametrize("pause", [0.1, 30])
def test_after_a_question_has_hung_the_next_ones_delay_a_part_only_briefly(world, answer, pause):
    part = world.part(ONE, OLD)
    assert [world.use(part, OLD, after=each) for each in (60, 3.1)] == ["waits", "stays"]
    for _ in range(3):
        world.now += 8
        world.asked[-1].set_result(answer)
        world.use(part, OLD, after=pause)
        assert world.use(part, OLD, after=0.3) == "stays"
    assert len(world.asked) == 4


def test_a_quick_answer_lets_parts_wait_again(world):
    part = world.part(ONE, OLD)
    assert [world.use(part, OLD, after=each) for each in (60, 3.1, 60, 0.3)] == ["waits", "stays", "waits", "stays"]
    world.asked[-1].set_result(OLD)
    assert [world.use(part, OLD, after=each) for each in (60, 2)] == ["waits", "waits"]
    world.asked[-1].set_result(NEW)
    assert world.use(part, OLD) == "leaves"


def test_a_host_that_always_hangs_beside_the_primary_does_not_shorten_the_wait(world):
    part = world.part(BOTH, OLD)
    world.use(part, OLD)
    world.asked[0].set_result(OLD)
    assert [world.use(part, OLD, after=each) for each in (1.1, 3, 60, 2)] == ["stays", "stays", "waits", "waits"]


@pytest.mark.parametrize(("answer", "count"), [("refused", 2), (None, 20)])
def test_a_refused_password_is_tried_again_only_after_a_minute(world, answer, count):
    part = world.part(ONE, OLD)
    for _ in range(120):
        assert world.use(part, OLD, after=1) == "stays" or not world.asked[-1].done()
        if world.asked and not world.asked[-1].done():
            world.asked[-1].set_result(answer)
    assert len(world.asked) == count


def test_after_a_refused_password_a_silent_connection_still_asks_and_a_new_one_ends_the_pause(world):
    part = world.part(ONE, OLD)
    for count in (1, 2):
        world.now += 6
        assert part.is_pending(OLD, None, since=world.now)
        world.asked[-1].set_result("refused")
        assert (world.use(part, OLD, after=11), len(world.asked)) == ("stays", count)
    part.reached(OLD, world.now)
    assert world.use(part, OLD, after=11) == "waits"
