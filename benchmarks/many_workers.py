"""`python -m benchmarks.many_workers`: workers that share one journal in PostgreSQL, over a simulated network and disk.

It needs Linux, a C compiler and PostgreSQL's programs. A library that is not installed is left out.
"""

import argparse
import math
import os
import secrets
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from pathlib import Path

import psycopg

from benchmarks.helpers.distant_postgres import distant_postgres, measured_delays
from benchmarks.helpers.fleet import Call, Outcome, Worker, fleet
from benchmarks.helpers.ordering import ItemAdded, add_up, item
from benchmarks.helpers.rendering import show
from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import MILLISECONDS, Contender, Unit, compare
from benchmarks.postgres import PEER, RAW
from calliope import Journal
from calliope.domain import Decider, Repository
from tests.helpers.postgres import new_schema, url_of_schema

System = Callable[[str, str], AbstractAsyncContextManager[Call]]
"""Opens a worker, given the URL of the server and an existing schema."""

CALLS_PER_SECOND = Unit("calls/s")


@asynccontextmanager
async def persisting(url: str, schema: str) -> AsyncIterator[Call]:
    async with Journal.open(url_of_schema(url, schema)) as journal:
        order = journal.event_stream(f"order-{secrets.token_hex(8)}", ItemAdded)
        yield lambda number: order.persist(item(number))


@asynccontextmanager
async def commanding(url: str, schema: str) -> AsyncIterator[Call]:
    async with Journal.open(url_of_schema(url, schema)) as journal:
        orders = Repository(journal, Decider(0, lambda number, _total: item(number), add_up), ItemAdded)
        yield partial(orders.execute, f"order-{secrets.token_hex(8)}")


def _with_group_commit(system: System, url: str, schema: str) -> AbstractAsyncContextManager[Call]:
    return system(f"{url}?group_commit=yes", schema)


def _systems() -> dict[str, dict[str, System]]:
    """Return the contenders of each workload by their names, ours first."""
    events: dict[str, System] = {"calliope: persist": persisting}
    commands: dict[str, System] = {"calliope: Repository.execute": commanding}
    events["calliope: the same, group_commit=yes"] = partial(_with_group_commit, persisting)
    commands["calliope: the same, group_commit=yes"] = partial(_with_group_commit, commanding)
    if RAW is not None:
        events["asyncpg: INSERT … VALUES"] = RAW.inserting
    if PEER is not None:
        events[f"{PEER.LIBRARY}: insert_events"] = PEER.recording
        commands[f"{PEER.LIBRARY}: Application.save"] = PEER.saving
    return {"events": events, "commands": commands}


def _compare(
    setting: Setting, title: str, systems: dict[str, System], run: Callable[[System], Outcome], *, with_waits: bool
) -> None:
    """Show the speeds of some systems, and the longest waits in the same runs."""
    waits: dict[str, list[float]] = {name: [] for name in systems}

    def speed(name: str) -> float:
        outcome = run(systems[name])
        waits[name].append(outcome.longest_wait_milliseconds)
        return outcome.calls_per_second

    show(compare(setting, title, CALLS_PER_SECOND, [Contender(name, partial(speed, name)) for name in systems]))
    if with_waits:
        rows = [Contender(name, partial(waits[name].pop, 0)) for name in systems]
        show(compare(setting, f"{title}, the longest wait", MILLISECONDS, rows))


def _run(url: str, measure: Callable[[Worker, int], Outcome], worker_count: int, system: System) -> Outcome:
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute(f"CREATE SCHEMA {(schema := new_schema())}".encode())
    return measure(partial(system, url, schema), worker_count)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.many_workers", description=__doc__)
    parser.add_argument("--workers", type=int, nargs="+", default=[1, 32])
    parser.add_argument("--round-trip", type=float, default=1, metavar="MS")
    parser.add_argument("--sync", type=float, default=3, metavar="MS")
    parser.add_argument("--processes", type=int, default=4, help="among which the workers are divided")
    parser.add_argument("--seconds", type=float, default=1.5, help="of each measurement")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    setting = Setting(Path(), rounds=options.rounds, seconds=math.inf)
    with (
        distant_postgres(options.round_trip / 1000, options.sync / 1000, 20 + 6 * max(options.workers)) as url,
        fleet(options.processes, options.seconds) as measure,
    ):
        trip, commit = measured_delays(url)
        print(f"An empty statement takes {1000 * trip:.1f} ms, and one that commits {1000 * commit:.1f} ms.")
        for workload, systems in _systems().items():
            for count in options.workers:
                title = f"PostgreSQL: {workload} of {count} worker{'s' * (count > 1)}"
                _compare(setting, title, systems, partial(_run, url, measure, count), with_waits=count > 1)
    print(f"\nThe load was {os.getloadavg()[0]:.1f} on {os.cpu_count()} processors.")


if __name__ == "__main__":
    main()
