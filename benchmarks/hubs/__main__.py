"""Measure a hub beside its last release, a minimal durable server and pycrdt-websocket.

It needs Linux and two cores. Tables in Markdown go to the standard output, and progress to the standard error.
The exit code is 1 if a measurement fails, or if a server that stores before it confirms loses a confirmed write.
"""

import argparse
import asyncio
import os
import sys
import time
import traceback
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass, replace
from functools import partial
from math import ceil, inf
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.helpers.hub_system import CountedHubSystem, HubSystem, TlsHubSystem
from benchmarks.helpers.server_process import Cores
from benchmarks.helpers.sync_systems import System
from benchmarks.hubs import tables
from benchmarks.hubs.costs import Cost
from benchmarks.hubs.phases import Plan, measure_all, measure_openings_and_writes
from benchmarks.hubs.side_by_side import OPTIONAL_PHASES, Entrant, measure_side_by_side
from benchmarks.hubs.transfers import measure_transfers, prepared_cargo
from benchmarks.peers import installed
from replication.spaces.descriptors import raise_limit
from tests.integration.releases.driver import LAST_RELEASE, checked_out

PEERS = {"minimal": "minimal_server_peer", "pycrdt": "pycrdt_server_peer"}
PARTS = "costs", "restarts", "tls", "transfers"

FEWER = 4
"""The parts "tls" and "transfers" have this many times fewer tenants, which write this many times as often."""


@dataclass
class Runner:
    """Runs each measurement in a new event loop and an empty folder. If one fails, the others still run."""

    directory: Path
    has_failed: bool = False

    def run[T](self, name: str, measure: Callable[[Path], Coroutine[Any, Any, T]]) -> T | None:
        began = time.monotonic()
        try:
            with TemporaryDirectory(dir=self.directory) as folder:
                result = asyncio.run(measure(Path(folder)))
        except Exception:
            traceback.print_exc()
            print(f"FAILED: {name}\n", flush=True)
            self.has_failed = True
            return None
        print(f"{name}: {time.monotonic() - began:.0f} s", file=sys.stderr)
        return result


def main(arguments: Sequence[str] | None = None) -> int:
    options = _parsed(arguments)
    plan = Plan(options.tenants, options.pause, options.rounds, options.busy_writes, options.rush)
    plan = replace(plan, quiet=plan.quiet._replace(seconds=min(plan.quiet.seconds, plan.pause_seconds)))
    smaller = replace(plan, tenants=ceil(plan.tenants / FEWER), pause_seconds=plan.pause_seconds / FEWER)
    raise_limit()
    began, load = time.monotonic(), os.getloadavg()[0]
    with TemporaryDirectory(prefix="calliope-benchmarks-", dir=options.directory) as folder:
        runner = Runner(Path(folder).absolute())
        if "costs" in options.parts:
            _compare_costs(runner, options, plan)
        if "restarts" in options.parts:
            _compare_restarts(runner, [HubSystem(), *_installed(options.peers)], plan)
        if "tls" in options.parts:
            _pin_with_tls(runner, smaller)
        if "transfers" in options.parts:
            _pin_with_transfers(runner, smaller, options.megabytes, options.keys)
    cores = len(os.sched_getaffinity(0))
    print(f"The run took {time.monotonic() - began:.0f} s on {cores} cores. The load before it was {load:.1f}.")
    return int(runner.has_failed)


def _installed(peers: Sequence[str]) -> list[System]:
    systems = []
    for peer in peers:
        if modules := installed(PEERS[peer]):
            systems.append(modules[0].SYSTEM)
        else:
            print(f"{peer} is left out: install the extra `bench`\n")
    return systems


def _compare_costs(runner: Runner, options: argparse.Namespace, plan: Plan) -> None:
    hub = CountedHubSystem() if options.counts else HubSystem()
    entrants = [Entrant(hub.name, hub)]
    for other in options.beside:
        if other == "pinned":
            entrants.append(Entrant("hub, pinned to one core", hub, is_pinned=True))
        elif other == "release":
            release = checked_out(LAST_RELEASE, runner.directory / "release")
            entrants.append(Entrant(f"hub of {LAST_RELEASE}", hub, release))
        else:
            entrants.append(Entrant(f"hub in {other}", hub, Path(other)))
    entrants += [Entrant(system.name, system) for system in _installed(options.peers)]
    if outcomes := runner.run("costs", partial(measure_side_by_side, entrants, plan, options.phases)):
        runner.has_failed |= any(each.entrant.system.stores_first and each.lost for each in outcomes)
        print(tables.side_by_side(outcomes, plan), end="\n\n", flush=True)


def _compare_restarts(runner: Runner, systems: Sequence[System], plan: Plan) -> None:
    runs = []
    for system in systems:
        for is_pinned, cores in (False, Cores.shared()), (True, Cores.pinned()):
            if result := runner.run(system.name + ", pinned" * is_pinned, partial(measure_all, system, cores, plan)):
                runs.append(tables.Run(system, is_pinned, result))
                runner.has_failed |= system.stores_first and result.lost > 0
    if runs:
        print(tables.restarts(runs, plan), end="\n\n", flush=True)


def _pin_with_tls(runner: Runner, plan: Plan) -> None:
    title = f"A hub with TLS and {plan.tenants:,} tenants. CPU times are for each device or write."
    phases = {"new": "new devices", "busy": f"{plan.tenants * plan.busy_writes:,} busy writes"}
    system = TlsHubSystem()
    _pin(runner, "TLS", title, phases, lambda cores, folder: measure_openings_and_writes(system, cores, plan, folder))


def _pin_with_transfers(runner: Runner, plan: Plan, megabytes: int, key_count: int) -> None:
    cargo = runner.run("preparing the transfers", lambda _: prepared_cargo(runner.directory, megabytes, key_count))
    if cargo is None:
        return
    title = (
        f"One tenant's transfer, while {plan.tenants:,} others make {plan.tenants / plan.pause_seconds:.0f} writes a "
        "second. The waits are theirs, and the CPU times include their writes."
    )
    phases = {
        "nothing": "no transfer",
        "upload": f"uploading {megabytes:,} MB",
        "download": f"downloading {megabytes:,} MB",
        "snapshot": f"{'a snapshot' if cargo.is_compacted else 'the log'} of {key_count:,} keys for a new device",
    }
    _pin(runner, "transfers", title, phases, lambda cores, folder: measure_transfers(cores, plan, cargo, folder))


def _pin(
    runner: Runner,
    name: str,
    title: str,
    phases: dict[str, str],
    measure: Callable[[Cores, Path], Coroutine[Any, Any, dict[str, Cost]]],
) -> None:
    shared = runner.run(name, partial(measure, Cores.shared()))
    pinned = runner.run(f"{name}, pinned", partial(measure, Cores.pinned()))
    if shared and pinned:
        print(tables.pinning(title, phases, shared, pinned), end="\n\n", flush=True)


def _parsed(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.hubs", description=__doc__)
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS, help="what to measure; by default all")
    parser.add_argument("--peers", nargs="*", choices=PEERS, default=list(PEERS), help="the peers to compare with")
    parser.add_argument(
        "--beside",
        nargs="*",
        default=["release", "pinned"],
        help="further hubs in costs: release, pinned or a checkout",
    )
    parser.add_argument("--phases", nargs="*", choices=OPTIONAL_PHASES, default=OPTIONAL_PHASES, help="those of costs")
    parser.add_argument("--counts", action="store_true", help="count syncs and calls in costs; times are then too high")
    parser.add_argument("--tenants", type=int, default=200, help="how many there are; each has one device")
    parser.add_argument("--pause", type=float, default=5.0, help="the seconds between two steady writes of a device")
    parser.add_argument("--rounds", type=int, default=3, help="steady writes of a device; scales idling and restart")
    parser.add_argument("--busy-writes", type=int, default=32, help="how many writes each busy device makes")
    parser.add_argument("--rush", action="store_true", help="also let busy devices return at once; adds minutes")
    parser.add_argument("--megabytes", type=int, default=200, help="the size of the file")
    parser.add_argument("--keys", type=int, default=100_000, help="how many keys the snapshot has")
    parser.add_argument("--directory", type=Path, help="directory for temporary files; its disk is measured")
    options = parser.parse_args(arguments)
    for name in "tenants", "pause", "rounds", "busy_writes", "megabytes", "keys":
        if not 0 < getattr(options, name) < inf:
            parser.error(f"--{name.replace('_', '-')} must be more than 0 and finite, not {getattr(options, name)}")
    for other in options.beside:  # otherwise Python would find this checkout, and measure it twice
        if other not in ("release", "pinned") and not Path(other, "replication").is_dir():
            parser.error(f"--beside takes release, pinned or the folder of a checkout, not {other!r}")
    if sys.platform != "linux" or len(os.sched_getaffinity(0)) < 2:
        parser.error("pinning a server needs Linux and at least two cores")
    return options


if __name__ == "__main__":
    sys.exit(main())
