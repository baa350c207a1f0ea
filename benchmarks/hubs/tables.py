"""The results as tables in Markdown."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from statistics import median
from typing import NamedTuple

from benchmarks.helpers.sync_systems import System
from benchmarks.hubs.costs import Cost, Write
from benchmarks.hubs.phases import BACKLOG, Plan, Restart, Result
from benchmarks.hubs.side_by_side import Outcome

LONG_WAIT_SECONDS = 1.0


class Run(NamedTuple):
    """One server, pinned or not, with its result."""

    system: System
    is_pinned: bool
    result: Result

    @property
    def name(self) -> str:
        return self.system.name + (", pinned" if self.is_pinned else "")


def side_by_side(outcomes: Sequence[Outcome], plan: Plan) -> str:
    """Return the tables with a column for each server. A ratio is the first server's figure, divided by this one."""
    cpu = {
        "closed": f"a device that returns with {BACKLOG} writes after a restart",
        "open": "the same, without a restart",
        "steady": f"a write, if each device writes every {plan.pause_seconds:g} s",
        "busy": "a write, if all write without a pause",
        "idle": "an idle device, each second",
        "stop": "a stop, for each tenant",
    }
    times = {
        "closed": "all devices return after a restart, and are served after",
        "busy": f"{plan.tenants * plan.busy_writes:,} writes without a pause take",
        "stop": "a stop takes",
    }
    names, phases = [each.entrant.name for each in outcomes], [name for name in cpu if name in outcomes[0].figures]

    def row(label: str, seconds: Iterable[float]) -> list[str]:
        first, *others = seconds
        return [label, _time(first), *(_time(each) + (f" ({first / each:.2f})" if each else "") for each in others)]

    tables = [
        _table(
            f"{plan.tenants:,} tenants with one device each. In brackets: the first column, divided by this.",
            ["the server's CPU time for", *names],
            [row(cpu[name], (each.figures[name].cpu_seconds for each in outcomes)) for name in phases],
        ),
        _table(
            "Times and memory:",
            ["", *names],
            [
                *(row(times[n], (each.figures[n].seconds for each in outcomes)) for n in phases if n in times),
                ["memory while all tenants are open", *(f"{each.mebibytes:.0f} MiB" for each in outcomes)],
                ["confirmed writes lost at the stop", *(f"{each.lost:,}" for each in outcomes)],
            ],
        ),
    ]
    for each in outcomes:
        if labels := sorted({label for figure in each.figures.values() for label in figure.counts}):
            rows = [[label, *(_figure(each.figures[n].counts.get(label, 0)) for n in phases)] for label in labels]
            tables.append(_table(f"Counts of the {each.entrant.name}, in the units of CPU time:", ["", *phases], rows))
    return "\n\n".join(tables)


def restarts(runs: Sequence[Run], plan: Plan) -> str:
    """Return the tables of new devices, restarts and kills."""

    def table(title: str, headings: Iterable[str], cells: Callable[[Run], Iterable[str]]) -> str:
        return _table(title, ["", *headings], [[run.name, *cells(run)] for run in runs])

    def new(run: Run) -> list[str]:
        cost = run.result.costs["new"]
        return [_time(cost.seconds), _time(cost.server), _time(cost.devices)]

    tables = [
        table(
            f"{plan.tenants:,} tenants with one device each. The kill came while all devices wrote without a pause.",
            ["confirms a write", "confirmed writes lost at a kill"],
            _durability,
        ),
        table("New devices:", ["all are served after", "CPU time of the server for each", "of the devices"], new),
        table(
            f"A restart at {plan.tenants / plan.pause_seconds:.0f} writes a second. Times count from the SIGTERM.",
            [
                "has stopped after",
                "listens again after",
                "longest wait",
                f"last wait of over {LONG_WAIT_SECONDS:g} s ends after",
                "the last round of writes begins after",
                "its writes wait",
            ],
            lambda run: _restart(run.result.restart),
        ),
    ]
    if plan.has_rush:
        title = "Busy devices return at once. Each writes without a pause as soon as it is served."
        tables.append(table(title, ["half are served after", "all after", "writes meanwhile"], _rush))
    return "\n\n".join(tables)


def pinning(title: str, phases: Mapping[str, str], shared: Mapping[str, Cost], pinned: Mapping[str, Cost]) -> str:
    """Return a table of a hub that is not pinned, and of one that is. `phases` has the label of each phase."""
    rows = []
    for name, label in phases.items():
        before, after = shared[name], pinned[name]
        rows += [
            [label, "no", _time(before.seconds), _time(before.server), _time(before.devices), _waits(before.writes)],
            [
                "",
                "yes",
                f"{_time(after.seconds)} ({after.seconds / before.seconds:.2f})",
                f"{_time(after.server)} ({after.server / before.server:.2f})",
                _time(after.devices),
                _waits(after.writes),
            ],
        ]
    headings = ["", "pinned", "takes", "CPU time of the hub", "of the devices", "writes wait: median, longest"]
    return _table(title, headings, rows)


def _durability(run: Run) -> list[str]:
    confirms = "after it is synced" if run.system.stores_first else "before it is stored"
    return [confirms, f"{run.result.lost:,}"]


def _restart(restart: Restart | None) -> list[str]:
    assert restart is not None
    ends = [write.confirmed_at for write in restart.writes if write.wait > LONG_WAIT_SECONDS]
    return [
        _time(restart.stopped_at),
        _time(restart.listens_at),
        _time(max(write.wait for write in restart.writes)),
        _time(max(ends)) if ends else "none",
        _time(restart.last_round_at),
        _waits([write for write in restart.writes if write.made_at >= restart.last_round_at]),
    ]


def _rush(run: Run) -> list[str]:
    writes = run.result.costs["rush"].writes
    served = [write.confirmed_at for write in writes if write.is_first]
    return [_time(median(served)), _time(max(served)), f"{sum(each.confirmed_at <= max(served) for each in writes):,}"]


def _waits(writes: Sequence[Write]) -> str:
    waits = [write.wait for write in writes]
    return f"{_time(median(waits))}, {_time(max(waits))}"


def _time(seconds: float) -> str:
    return f"{_figure(seconds)} s" if seconds >= 1 else f"{_figure(1000 * seconds)} ms"


def _figure(figure: float) -> str:
    return f"{figure:,.{0 if figure >= 10 else 1 if figure >= 1 else 2}f}"


def _table(title: str, headings: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    head, *body = ("|" + "|".join(f" {cell} " if cell else " " for cell in row) + "|" for row in (headings, *rows))
    return "\n".join([title, "", head, "|" + "---|" * len(headings), *body])
