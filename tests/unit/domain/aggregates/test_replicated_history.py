"""A history of changes forgets old ones, and knows when they are needed again."""

from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import permutations

import pytest

from calliope.domain import Change, Decider, StateChangedError, all_stand
from calliope.domain.aggregates.history import History
from crdts import VersionVector

BALANCE = Decider[int, int, int](0, lambda command, balance: command, lambda balance, amount: balance + amount)
NOON = datetime(2026, 1, 1, 12, tzinfo=UTC)


def change(amount: int, version: dict[str, int], replica_id: str, name: str = "") -> Change[int]:
    """Return a change with one event, whose writer had observed a version."""
    place = sum(version.values())
    change_id = name or f"{replica_id}-{version[replica_id]}"
    return Change(
        change_id, (amount,), replica_id, NOON, {}, VersionVector(version), (place, NOON, replica_id, change_id)
    )


def covered(balance: int, asked: Change[int]) -> tuple[int, ...]:
    return asked.events if balance + asked.events[0] >= 0 else ()


def test_a_command_that_another_replica_executed_long_ago_is_recognised() -> None:
    changes = [change(5, {"berlin": number}, "berlin", "rent" if number == 1 else "") for number in range(1, 6)]
    twin = change(5, {"lisbon": 9}, "lisbon", "rent")
    history = History(BALANCE, all_stand, changes_max=1)
    history.begin(changes)
    assert not history.add([twin]), "it cannot tell any more"
    assert history.state == 25
    history.begin([*changes, twin])
    assert history.state == 25


def test_an_earlier_change_that_arrives_late_can_make_rejected_ones_count() -> None:
    opened, asked = change(5, {"berlin": 1}, "berlin"), [change(-9, {"lisbon": n}, "lisbon") for n in (3, 4, 5)]
    history = History(BALANCE, covered, changes_max=1)
    history.begin([opened, *asked])
    assert history.state == 5
    paid_in = change(10, {"berlin": 2}, "berlin")
    assert not history.add([paid_in])
    history.begin([*asked, paid_in, opened])
    assert history.state == 6


def test_a_change_that_observed_all_others_needs_no_earlier_ones() -> None:
    history = History(BALANCE, all_stand, changes_max=1)
    for number in range(1, 9):
        assert history.add([change(1, {"berlin": number}, "berlin")])
    assert history.state == 8


def test_a_twin_that_is_folded_anew_is_recognised_again() -> None:
    carried_out, twin = change(5, {"berlin": 1}, "berlin", "rent"), change(5, {"lisbon": 3}, "lisbon", "rent")
    history = History(BALANCE, all_stand)
    history.begin([carried_out, twin])
    assert history.state == 5
    assert history.add([change(1, {"rome": 2}, "rome")]), "it comes between the two"
    assert history.state == 6


@pytest.mark.parametrize("changes_max", [2, 256])
def test_a_twin_stays_one_when_the_first_execution_is_forgotten(changes_max: int) -> None:
    changes = [change(5, {"berlin": number}, "berlin", "rent" if number == 3 else "") for number in (1, 2, 3)]
    changes += [change(100, {"lisbon": 5}, "lisbon", "rent"), change(1, {"lisbon": 6}, "lisbon")]
    history = History(BALANCE, all_stand, changes_max)
    history.begin(changes)
    assert history.add([change(1, {"berlin": 4}, "berlin")]), "it comes between the two"
    assert history.state == 17


@pytest.mark.parametrize("changes_max", [1, 256])
def test_a_command_whose_writer_had_observed_its_first_execution_is_no_twin(changes_max: int) -> None:
    """A journal forgets the ids of archived events, so it executes such a command again."""
    history = History(BALANCE, all_stand, changes_max)
    history.begin([change(5, {"berlin": number}, "berlin", "rent" if number == 1 else "") for number in (1, 2, 3)])
    again = change(100, {"berlin": 3, "lisbon": 1}, "lisbon", "rent")
    assert history.add([change(1, {"berlin": 4}, "berlin"), again])
    assert history.state == 116


@pytest.mark.slow
@pytest.mark.parametrize("changes_max", [1, 2, 256])
def test_evolve_may_change_the_state_in_place(changes_max: int) -> None:
    changes = [change(number, {"berlin": number}, "berlin") for number in (1, 2, 3)]
    changes += [change(10 * number, {"berlin": 1, "lisbon": number}, "lisbon") for number in (1, 2)]
    for arrived in permutations(changes):
        history = History(ENTRIES, all_stand, changes_max)
        for count, each in enumerate(arrived, 1):
            if not history.add([each]):
                history.begin(arrived[:count])
        assert history.state == [1, 2, 10, 3, 20]


def entered(amounts: list[int], amount: int) -> list[int]:
    amounts.append(amount)
    return amounts


ENTRIES = Decider[list[int], int, int]([], lambda command, amounts: command, entered)


@dataclass
class Noted:
    amounts: list[int]
    count: int = 1


def added_to_list(notes: Noted | None, event: Noted) -> Noted:
    if notes is None:
        return Noted(event.amounts)
    notes.amounts.extend(event.amounts)
    return notes


def added_to_event(notes: Noted | None, event: Noted) -> Noted:
    if notes is None:
        return event
    notes.count += event.count
    return notes


@pytest.mark.parametrize("changes_max", [1, 256])
@pytest.mark.parametrize("first_count", [0, 4, 5])
@pytest.mark.parametrize(
    ("evolve", "expected"), [(added_to_list, Noted([1, 2, 10, 3, 4])), (added_to_event, Noted([1], 5))]
)
def test_evolve_may_change_a_part_of_an_event_that_it_has_put_into_the_state(
    evolve, expected: Noted, first_count: int, changes_max: int
) -> None:
    def arrived() -> list[Change]:
        changes = [change(number, {"berlin": number}, "berlin") for number in (1, 2, 3, 4)]
        changes.append(change(10, {"berlin": 1, "lisbon": 1}, "lisbon"))
        return [replace(each, events=(Noted([*each.events]),)) for each in changes]

    history = History(Decider(None, lambda command, notes: command, evolve), all_stand, changes_max)
    history.begin(arrived()[:first_count])
    if not all(history.add([each]) for each in arrived()[first_count:]):
        history.begin(arrived())
    assert history.state == expected


def test_a_policy_that_changes_its_state_raises() -> None:
    decider = Decider[list[int], int, int]([], lambda *_: None, lambda amounts, amount: [*amounts, amount])
    history = History(decider, lambda amounts, _: amounts.pop())
    with pytest.raises(StateChangedError, match="the conflict policy changed a list"):
        history.begin([change(1, {"berlin": 1}, "berlin"), change(2, {"lisbon": 1}, "lisbon")])


def test_a_late_change_within_a_run_is_judged_on_the_state_before_it() -> None:
    decider = Decider[list[int], int, int]([], lambda *_: None, lambda amounts, amount: amounts.__iadd__([amount]))
    history = History(decider, lambda amounts, _: -len(amounts))
    history.begin([change(number, {"berlin": number}, "berlin") for number in (1, 2, 3, 4)])
    assert history.first(3)[1] == [1, 2, 3]
    assert history.add([change(9, {"berlin": 1, "lisbon": 1}, "lisbon")])
    assert history.state == [1, 2, -2, -3, -4]


def test_changes_without_a_conflict_need_no_merge_and_one_comparison_each(monkeypatch: pytest.MonkeyPatch) -> None:
    changes = [change(1, {"berlin": number}, "berlin") for number in range(1, 201)]
    history, compared, descends = History(BALANCE, all_stand, changes_max=2), [], VersionVector.descends
    monkeypatch.delattr(VersionVector, "merge")
    monkeypatch.setattr(VersionVector, "descends", lambda *pair: compared.append(pair) or descends(*pair))
    history.begin(changes)
    assert history.state == 200
    assert len(compared) < 220


@pytest.mark.parametrize("observed", range(7))
def test_a_boundary_lists_the_changes_that_a_later_one_had_not_observed(observed: int) -> None:
    changes = [change(1, {"berlin": number}, "berlin") for number in range(1, 7)]
    history = History(BALANCE, all_stand)
    history.begin([*changes, change(1, {"berlin": observed, "lisbon": 9}, "lisbon")])
    boundary, _ = history.first(6)
    assert boundary.recent == [(each.id, each.version) for each in changes[observed:]]
