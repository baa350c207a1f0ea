"""The results as tables in Markdown."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from statistics import median
from typing import NamedTuple

from benchmarks.helpers.sync_systems import System
from benchmarks.hubs.costs import Cost, Write
from benchmarks.hubs.phases import BACKLOG, Plan, Restart, Result

LONG_WAIT_SECONDS = 1.0


class Run(NamedTuple):
    """One server, pinned or not, with its result."""

    system: System
    is_pinned: bool
    result: Result

    @property
    def name(self) -> str:
        return self.system.name + (", pinned" if self.is_pinned else "")


def comparison(runs: Sequence[Run], plan: Plan) -> str:
    """Return the tables of all servers. Ratios refer to the first."""
    phases = {
        "new": "a new device",
        "returning": f"a returning device with {BACKLOG} writes",
        "steady": f"a write every {plan.pause_seconds:g} s",
        "busy": "a busy write",
        "idle": "an idle device, each second",
    }
    first = runs[0].result.costs

    def table(title: str, headings: Iterable[str], cells: Callable[[Run], Iterable[str]]) -> str:
        return _table(title, ["", *headings], [[run.name, *cells(run)] for run in runs])

    def server_cpu(run: Run) -> list[str]:
        return [_with_ratio(1000 * run.result.costs[name].server, 1000 * first[name].server) for name in phases]

    def devices_cpu(run: Run) -> list[str]:
        return [_figure(1000 * run.result.costs[name].devices) for name in phases]

    def speed(run: Run) -> list[str]:
        new, returning, steady, busy = (run.result.costs[name] for name in ("new", "returning", "steady", "busy"))
        rate = _with_ratio(_rate(busy), _rate(first["busy"]))
        return [_time(new.seconds), _time(returning.seconds), _waits(steady.writes), rate, _waits(busy.writes)]

    tables = [
        table(
            f"{plan.tenants:,} tenants with one device each. The kill came while all devices wrote without a pause.",
            ["confirms a write", "confirmed writes lost at a kill", "memory with idle devices"],
            _durability,
        ),
        table(f"CPU time of the server in ms, and as a ratio to the {runs[0].name}:", phases.values(), server_cpu),
        table("CPU time of the devices in ms:", phases.values(), devices_cpu),
        table(
            "Times until writes are confirmed. Waits are the median and the longest.",
            ["all new devices", "all returning devices", "a steady write waits", "busy writes/s", "a busy write waits"],
            speed,
        ),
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
    return [confirms, f"{run.result.lost:,}", f"{run.result.mebibytes:.0f} MiB"]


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


def _rate(cost: Cost) -> float:
    return len(cost.writes) / cost.seconds


def _waits(writes: Sequence[Write]) -> str:
    waits = [write.wait for write in writes]
    return f"{_time(median(waits))}, {_time(max(waits))}"


def _time(seconds: float) -> str:
    return f"{_figure(seconds)} s" if seconds >= 1 else f"{_figure(1000 * seconds)} ms"


def _with_ratio(figure: float, reference: float) -> str:
    return f"{_figure(figure)} ({figure / reference:.2f})" if reference else _figure(figure)


def _figure(figure: float) -> str:
    return f"{figure:,.{0 if figure >= 10 else 1 if figure >= 1 else 2}f}"


def _table(title: str, headings: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    head, *body = ("|" + "|".join(f" {cell} " if cell else " " for cell in row) + "|" for row in (headings, *rows))
    return "\n".join([title, "", head, "|" + "---|" * len(headings), *body])
