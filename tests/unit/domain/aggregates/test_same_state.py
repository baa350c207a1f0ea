"""An aggregate has the same state in memory, after a restart, and after a snapshot."""

import threading
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta, timezone
from functools import cached_property
from zoneinfo import ZoneInfo

import anyio
import attrs
import msgspec
import pydantic
import pytest

from calliope.domain import Decider, Repository, UnsavedSnapshotWarning
from calliope.domain.processes.snapshot import StateForm

pytestmark = pytest.mark.anyio

BERLIN = ZoneInfo("Europe/Berlin")
BEGINS = datetime(2027, 4, 2, 20, tzinfo=BERLIN)  # the clocks change in the week before
WEEK = timedelta(days=7)


@dataclass(frozen=True)
class InDataclass:
    at: datetime | None = None


@attrs.frozen
class InAttrs:
    at: datetime | None = None


class InStruct(msgspec.Struct, frozen=True):
    at: datetime | None = None


class InModel(pydantic.BaseModel, frozen=True):
    at: datetime | None = None


@dataclass(frozen=True)
class Nested:
    shows: dict[str, list[InStruct]] = field(default_factory=dict)


@dataclass
class RestoresItsZone:
    at: datetime = BEGINS

    def __post_init__(self):
        self.at = self.at.astimezone(BERLIN)


@dataclass
class WithAttribute:
    count: int = 0

    def __post_init__(self):
        self.seen = set()


class WithPrivate(pydantic.BaseModel):
    _seen: set[int] = pydantic.PrivateAttr(default_factory=set)


@dataclass
class WithDerived:
    count: int = 0

    def __post_init__(self):
        self.double, self.lock = 2 * self.count, threading.Lock()

    @cached_property
    def triple(self):
        return 3 * self.count


def with_set(state, name):
    getattr(state, name).add(1)
    return state


def with_cache(state):
    assert state.triple
    return state


KINDS = [InDataclass, InAttrs, InStruct, InModel]


@pytest.mark.parametrize("event_class", KINDS)
@pytest.mark.parametrize("callers", [1, 5])
@pytest.mark.parametrize("replica_id", [None, "berlin"])
async def test_evolve_gets_events_as_they_were_stored(memory_journal, event_class, callers, replica_id):
    def evolve(limits, event):
        return (*limits, (event.at - WEEK).astimezone(UTC))

    show = Decider((), lambda at, limits: event_class(at=at), evolve)
    shows = Repository(memory_journal, show, event_class, replica_id=replica_id)
    async with anyio.create_task_group() as tasks:  # several callers share a commit
        for _ in range(callers):
            tasks.start_soon(shows.execute, "show", BEGINS)
    restarted = Repository(memory_journal, show, event_class, replica_id=replica_id)
    expected = (datetime(2027, 3, 26, 18, tzinfo=UTC),) * callers
    assert (await shows.load("show")).state == (await restarted.load("show")).state == expected


def repository_with(journal, state, replica_id=None):
    decider = Decider(None, lambda at, _: InDataclass(at), lambda *_: state, check_states=False)
    return Repository(journal, decider, InDataclass, state_type=type(state), snapshot_every=1, replica_id=replica_id)


LOSING = [
    *[(kind(at=BEGINS), "time in a zone") for kind in KINDS],
    (InDataclass(datetime(2027, 1, 1, tzinfo=ZoneInfo("Europe/London"))), "time in a zone"),
    (Nested({"tosca": [InStruct(), InStruct(BEGINS)]}), "time in a zone"),
    (with_set(WithAttribute(), "seen"), "attribute 'seen' of WithAttribute is no field"),
    (with_set(WithPrivate(), "_seen"), "attribute '_seen' of WithPrivate is no field"),
]


@pytest.mark.parametrize(("state", "reason"), LOSING)
async def test_a_snapshot_that_would_lose_a_part_of_the_state_is_not_saved(memory_journal, state, reason):
    with pytest.warns(UnsavedSnapshotWarning, match=reason):
        await repository_with(memory_journal, state).execute("show", None)
    assert await memory_journal.snapshots.list_snapshots("show") == []
    with pytest.raises(ValueError, match=reason):
        StateForm(type(state), 1).carried(state)


async def test_replicas_get_no_such_snapshot_either(memory_journal):
    shows = repository_with(memory_journal, InDataclass(BEGINS), "berlin")
    await shows.execute("show", None)
    with pytest.warns(UnsavedSnapshotWarning, match="time in a zone"):
        await shows.execute("show", None)


@pytest.mark.parametrize(
    "state",
    [
        InDataclass(BEGINS.astimezone(ZoneInfo("UTC"))),
        InModel(at=BEGINS.astimezone(timezone(timedelta(hours=2)))),
        RestoresItsZone(),
        WithAttribute(),
        WithPrivate(),
        with_cache(WithDerived(3)),
    ],
)
async def test_a_snapshot_is_saved_if_it_gives_the_same_state(memory_journal, state):
    await repository_with(memory_journal, state).execute("show", None)
    assert len(await memory_journal.snapshots.list_snapshots("show")) == 1
