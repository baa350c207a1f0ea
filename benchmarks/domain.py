"""Repositories: commands per second on cached aggregates, and loads per second of uncached ones."""

import asyncio
import time
import warnings
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import ModuleType

from benchmarks.helpers.ordering import ItemAdded, add_up, item
from benchmarks.helpers.orders import FORMS, LINES, decide, evolve, line
from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import Benchmark, Contender, Table, Unit, compare
from calliope import Journal
from calliope.domain import Decider, Repository

try:
    from benchmarks.peers import eventsourcing_aggregates as installed
except ImportError:  # the table then shows ours alone
    installed = None  # type: ignore[assignment]

PEER: ModuleType | None = installed

CALLERS = 64
SNAPSHOT_AT = 100
EVENTS = 150  # with a snapshot every hundred events, fifty follow the last snapshot on average

COMMANDS_PER_SECOND = Unit("commands/s")
LOADS_PER_SECOND = Unit("loads/s")


@dataclass(frozen=True, slots=True)
class Order:
    """An order with its total price."""

    total: int = 0


ORDER = Decider[Order, ItemAdded, ItemAdded](
    Order(), lambda command, order: command, lambda order, event: Order(add_up(order.total, event))
)


def commands(setting: Setting) -> Table:
    """Measure 64 callers with an order each, which is a dataclass."""
    return _commands(setting, "dataclass")


def commands_with_pydantic(setting: Setting) -> Table:
    """Measure the same with a pydantic model."""
    return _commands(setting, "pydantic model")


def _commands(setting: Setting, form: str) -> Table:
    count, theirs = setting.count(16_000, CALLERS), setting.count(1_600, CALLERS)
    ours = partial(_ours, setting, _execute, decider=Decider(FORMS[form](), decide, evolve), count=count)
    contenders = [
        Contender("calliope: repository.execute(id, command)", ours()),
        Contender("calliope: the same, with a command id", ours(named=True)),
    ]
    if PEER is not None:
        measure = partial(PEER.save, form=form, callers=CALLERS, count=theirs)
        contenders.append(Contender(f"{PEER.NAME}: application.save(aggregate)", _theirs(setting, measure)))
    return compare(
        setting,
        f"Commands on orders with {LINES} lines in a {form}, {CALLERS} concurrent callers, one event per command",
        COMMANDS_PER_SECOND,
        contenders,
        f"{count:,} commands per round; theirs {theirs:,} from {CALLERS} threads. Each caller has an aggregate that"
        " stays in memory. All: SQLite, WAL, synchronous=FULL.",
    )


def commands_on_one_aggregate(setting: Setting) -> Table:
    """Measure commands that share commits, which needs an immutable state."""
    ours = partial(_ours, setting, _execute, decider=ORDER, count=setting.count(16_000, CALLERS))
    contenders = [
        Contender("calliope: all callers on one aggregate", ours(streams=1)),
        Contender("calliope: the same, with a command id each", ours(streams=1, named=True)),
        Contender("calliope: an aggregate each", ours()),
    ]
    return compare(
        setting, f"Commands on a frozen total, {CALLERS} concurrent callers", COMMANDS_PER_SECOND, contenders
    )


def loads_without_snapshots(setting: Setting) -> Table:
    """Measure loading aggregates from all of their events."""
    return _loads(setting, None, f"from {EVENTS} events each")


def loads_with_snapshots(setting: Setting) -> Table:
    """Measure loading aggregates from a snapshot and the events after it."""
    return _loads(setting, SNAPSHOT_AT, f"from a snapshot and the {EVENTS - SNAPSHOT_AT} events after it")


def _loads(setting: Setting, snapshot_at: int | None, what: str) -> Table:
    count, theirs = setting.count(1_920, CALLERS), setting.count(384, CALLERS)
    contenders = [
        Contender("calliope: repository.load(id)", _ours(setting, _load, count=count, snapshot_at=snapshot_at))
    ]
    if PEER is not None:
        measure = partial(PEER.load, callers=CALLERS, count=theirs, events=EVENTS, snapshot_at=snapshot_at)
        contenders.append(Contender(f"{PEER.NAME}: repository.get(id)", _theirs(setting, measure)))
    return compare(
        setting,
        f"Cold loads of aggregates, {what}, {CALLERS} concurrent callers",
        LOADS_PER_SECOND,
        contenders,
        f"{count:,} loads per round of {CALLERS} aggregates, none kept in memory; theirs {theirs:,} from {CALLERS}"
        " threads, not cached either (its default), JSON (its default).",
    )


async def _execute(folder: Path, *, decider: Decider, count: int, streams: int = CALLERS, named: bool = False) -> float:
    """Return commands per second."""
    each = -(-count // CALLERS)
    async with Journal.open(folder / "journal.db") as journal:
        orders = Repository(journal, decider, ItemAdded)
        for number in range(streams):
            await journal.event_stream(f"order-{number}", ItemAdded).persist(list(map(line, range(LINES))))
            await orders.load(f"order-{number}")

        async def call(caller: int) -> None:
            stream_id = f"order-{caller % streams}"
            for number in range(each):
                await orders.execute(stream_id, line(number), command_id=f"{caller}-{number}" if named else None)

        return await _rate(call, each * CALLERS)


async def _load(folder: Path, *, count: int, snapshot_at: int | None) -> float:
    """Return loads per second."""
    each = -(-count // CALLERS)
    async with Journal.open(folder / "journal.db") as journal:
        for number in range(CALLERS):
            await _store(journal, f"order-{number}", snapshot_at)
        state_type = Order if snapshot_at is not None else None
        orders = Repository(journal, ORDER, ItemAdded, state_type=state_type, cached_aggregates_max=0)

        async def call(caller: int) -> None:
            for _ in range(each):
                loaded = await orders.load(f"order-{caller}")
                if loaded.version != EVENTS:
                    raise RuntimeError(f"{loaded} should have seen {EVENTS} events")

        return await _rate(call, each * CALLERS)


async def _store(journal: Journal, stream_id: str, snapshot_at: int | None) -> None:
    events = [item(number) for number in range(EVENTS)]
    await journal.event_stream(stream_id, ItemAdded).persist(events)
    if snapshot_at is not None:
        state = ORDER.state_of(events[:snapshot_at])
        await journal.snapshots.save_snapshot(stream_id, state, sequence_number=snapshot_at)


async def _rate(call: Callable[[int], object], count: int) -> float:
    """Run all callers concurrently; return calls per second."""
    began = time.perf_counter()
    async with asyncio.TaskGroup() as tasks:
        for caller in range(CALLERS):
            tasks.create_task(call(caller))
    return count / (time.perf_counter() - began)


def _ours(setting: Setting, measure: Callable[..., object], **options: object) -> Callable[[], float]:
    return setting.in_folder(lambda folder: asyncio.run(measure(folder, **options)))


def _theirs(setting: Setting, measure: Callable[[Path], float]) -> Callable[[], float]:
    def quietly(folder: Path) -> float:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # other libraries may use deprecated interfaces
            return measure(folder)

    return setting.in_folder(quietly)


BENCHMARKS: tuple[Benchmark, ...] = (
    commands,
    commands_with_pydantic,
    commands_on_one_aggregate,
    loads_without_snapshots,
    loads_with_snapshots,
)
