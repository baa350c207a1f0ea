"""Measure writes and reads at a majority of three replicas, beside the peers that are installed."""

import argparse
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.helpers.rendering import show
from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import OPERATIONS_PER_SECOND, Contender, Table, Unit, compare
from benchmarks.quorums.calliope_nodes import Calliope
from benchmarks.quorums.etcd_servers import Etcd
from benchmarks.quorums.nats_servers import NatsBucket, NatsCounter
from benchmarks.quorums.processes import Cluster
from benchmarks.quorums.valkey_servers import Valkey

PEERS = {"etcd": [Etcd], "nats": [NatsBucket, NatsCounter], "valkey": [Valkey]}

CROWD = 128
MANY_KEYS = 1_000
NEWCOMER_KEYS = 10_000
RUN_SECONDS = 0.7


class Workload(NamedTuple):
    """What the callers do, with how many keys or streams."""

    title: str
    operation: str
    key_count: int
    caller_count: int


WORKLOADS = (
    Workload("majority get, 128 callers", "get", MANY_KEYS, CROWD),
    Workload("majority increment, one key, 128 callers", "update", 1, CROWD),
    Workload("majority increment, many keys, 128 callers", "update", MANY_KEYS, CROWD),
    Workload("majority update that reads, one key, 128 callers", "reading_update", 1, CROWD),
    Workload("majority update that reads, many keys, 128 callers", "reading_update", MANY_KEYS, CROWD),
    Workload("event until held, 128 callers", "event", CROWD, CROWD),
    Workload("majority get, one caller", "get", 1, 1),
    Workload("majority increment, one caller", "update", 1, 1),
    Workload("majority update that reads, one caller", "reading_update", 1, 1),
    Workload("event until held, one caller", "event", 1, 1),
)


def main(arguments: Sequence[str] | None = None) -> None:
    """Print a table for each workload, and then all medians in one."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks.quorums", description=__doc__)
    parser.add_argument("--peers", nargs="*", choices=PEERS, default=list(PEERS), help="the peers to compare with")
    parser.add_argument("--rounds", type=int, default=3, help="how often each figure is measured")
    parser.add_argument("--share", type=float, default=1.0, help="the fraction of each workload to run, such as 0.1")
    parser.add_argument("--directory", type=Path, help="directory for temporary files; its disk is measured")
    options = parser.parse_args(arguments)
    systems, tables = [Calliope, *_installed(options.peers)], []
    with TemporaryDirectory(prefix="calliope-benchmarks-", dir=options.directory) as folder:
        setting = Setting(Path(folder), share=options.share, rounds=options.rounds, seconds=10.0 * options.rounds)
        for table in _tables(setting, systems):
            show(table)
            tables.append(table)
    print()
    print(_overview(tables, [system.name for system in systems]))


def _installed(peers: Sequence[str]) -> Iterator[type[Cluster]]:
    for peer in peers:
        first = PEERS[peer][0]
        if version := first.version():
            print(version)
            yield from PEERS[peer]
        else:
            print(f"{peer} is skipped: it needs the program {first.program} and the module {first.module}")


def _tables(setting: Setting, systems: Sequence[type[Cluster]]) -> Iterator[Table]:
    keys = [f"key-{number}" for number in range(setting.count(MANY_KEYS, least=2))]
    with ExitStack() as exits:
        clusters = [_filled(exits, setting, system, keys) for system in systems]
        for workload in WORKLOADS:
            yield _compare(setting, workload, clusters, keys)
    keys = [f"key-{number}" for number in range(setting.count(NEWCOMER_KEYS))]
    contenders = [
        Contender(system.name, partial(_newcomer, setting, system, keys))
        for system in systems
        if system is not NatsCounter
    ]
    yield compare(setting, "a newcomer's keys", Unit("keys/s"), contenders)


def _filled(exits: ExitStack, setting: Setting, system: type[Cluster], keys: Sequence[str]) -> Cluster:
    cluster = system(exits, exits.enter_context(setting.folder()))
    cluster.worker("fill", keys)
    cluster.settle()
    return cluster


def _compare(setting: Setting, workload: Workload, clusters: Sequence[Cluster], keys: Sequence[str]) -> Table:
    def measure(cluster: Cluster, seconds: float) -> float:
        rate = cluster.worker("run", workload.operation, names, workload.caller_count, seconds)
        cluster.settle()
        return rate

    streams = [f"stream-{number}" for number in range(CROWD)]
    names = (streams if workload.operation == "event" else keys)[: workload.key_count]
    contenders = []
    for cluster in clusters:
        if hasattr(cluster.callers, workload.operation):
            measure(cluster, 0.0)  # one call of each caller opens its connection or its stream
            timed = partial(measure, cluster, setting.duration(RUN_SECONDS))
            contenders.append(Contender(cluster.name, timed))
    return compare(setting, workload.title, OPERATIONS_PER_SECOND, contenders)


def _newcomer(setting: Setting, system: type[Cluster], keys: Sequence[str]) -> float:
    """Return the keys in a second that an empty fourth server gets, from its start on."""
    with ExitStack() as exits:
        cluster = _filled(exits, setting, system, keys)
        cluster.expect_newcomer()
        began = time.perf_counter()
        cluster.add_newcomer(keys[-1])
        return len(keys) / (time.perf_counter() - began)


def _overview(tables: Sequence[Table], names: Sequence[str]) -> str:
    """Return the medians as a table in Markdown."""
    lines = [["in a second", *names], ["---"] * (1 + len(names))]
    for table in tables:
        medians = {row.name: f"{float(f'{median(row.figures):.3g}'):,.0f}" for row in table.rows}
        lines.append([table.title, *(medians.get(name, "") for name in names)])
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


if __name__ == "__main__":
    main()
