"""An aggregate in two releases: the first `evolve` forgets a fee. Both note the events that they get."""

from dataclasses import dataclass
from typing import Any

from calliope import Journal
from calliope.domain import Decider, Repository, all_stand


@dataclass(frozen=True)
class Booked:
    cents: int = 100
    fee: int = 30


@dataclass(frozen=True)
class Balance:
    cents: int = 0


applied: list[Booked] = []


def evolve_with(fee_factor: int) -> Any:
    """Return functions of one name, as two releases have."""

    def evolve(state: Balance, event: Booked) -> Balance:
        applied.append(event)
        return Balance(state.cents + event.cents - fee_factor * event.fee)

    return evolve


FAULTY, CORRECTED = evolve_with(0), evolve_with(1)

KINDS = {"plain": {}, "replicated": {"replica_id": "here", "conflict_policy": all_stand}}


def ledgers(journal: Journal, evolve: Any, kind: str = "plain", **options: Any) -> Repository[Balance, Any, Booked]:
    options = {"state_type": Balance, "snapshot_every": 2, **KINDS[kind], **options}
    return Repository(journal, Decider(Balance(), lambda command, state: command, evolve), Booked, **options)


async def book(journal: Journal, evolve: Any, times: int, kind: str = "plain", stream_id: str = "a") -> None:
    repository = ledgers(journal, evolve, kind)
    for _ in range(times):
        await repository.execute(stream_id, Booked())


async def loaded(journal: Journal, evolve: Any, kind: str = "plain", stream_id: str = "a", **options: Any) -> Any:
    """Return the cents after a cold load, and the number of events that it has applied."""
    applied.clear()
    state = (await ledgers(journal, evolve, kind, **options).load(stream_id)).state
    return state.cents, len(applied)
