"""`python -m benchmarks [GROUP …]`: measure, and print a table for each comparison."""

import argparse
import os
import sys
import time
import traceback
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks import (
    applications,
    conditions,
    crdt_states,
    crdts,
    decisions,
    domain,
    files,
    flow,
    interfaces,
    jobs,
    journal,
    journal_peers,
    json_documents,
    last_release,
    nats,
    postgres,
    projections,
    replication,
    service,
    text_traces,
    workflows,
)
from benchmarks.helpers.rendering import show, summary
from benchmarks.helpers.setting import Setting
from benchmarks.helpers.table import Benchmark, Table
from benchmarks.helpers.time_limit import time_limit

LIMIT_SECONDS = 360.0
"""A table that takes longer than this fails."""

GROUPS: Mapping[str, Sequence[Benchmark]] = {
    "journal": (*journal.BENCHMARKS, *journal_peers.BENCHMARKS),
    "applications": applications.BENCHMARKS,
    "conditions": conditions.BENCHMARKS,
    "crdts": (*crdts.BENCHMARKS, *crdt_states.BENCHMARKS),
    "decisions": decisions.BENCHMARKS,
    "domain": domain.BENCHMARKS,
    "files": files.BENCHMARKS,
    "flow": flow.BENCHMARKS,
    "interfaces": interfaces.BENCHMARKS,
    "jobs": jobs.BENCHMARKS,
    "json": json_documents.BENCHMARKS,
    "nats": nats.BENCHMARKS,
    "postgres": postgres.BENCHMARKS,
    "projections": projections.BENCHMARKS,
    "release": last_release.BENCHMARKS,
    "replication": replication.BENCHMARKS,
    "service": service.BENCHMARKS,
    "text": text_traces.BENCHMARKS,
    "workflows": workflows.BENCHMARKS,
}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the benchmarks that the arguments select, and print the results. Return 1 if a benchmark failed."""
    parser = _parser()
    options = parser.parse_args(arguments)
    selected = [(group, benchmark) for group in options.groups or GROUPS for benchmark in GROUPS[group]]
    if options.tables:
        names = [benchmark.__name__ for _, benchmark in selected]
        for unknown in [name for name in options.tables if name not in names]:
            parser.error(f"no table {unknown!r} in the selected groups; choose from {' '.join(names)}")
        selected = [(group, benchmark) for group, benchmark in selected if benchmark.__name__ in options.tables]
    began = time.monotonic()
    with TemporaryDirectory(prefix="calliope-benchmarks-", dir=options.directory) as folder:
        setting = _setting(options, Path(folder))
        named = {f"{group} --table {benchmark.__name__}": benchmark for group, benchmark in selected}
        results = {name: _run(name, benchmark, setting, options.limit) for name, benchmark in named.items()}
    tables = [table for table in results.values() if table is not None]
    print(summary(tables) if any(table.verdicts for table in tables) else "")
    print(f"{len(tables)} tables in {time.monotonic() - began:.0f} s.{_disturbance()}")
    failed = [name for name, table in results.items() if table is None]
    for name in failed:
        print(f"FAILED: {name}")
    return 1 if failed else 0


def _run(name: str, benchmark: Benchmark, setting: Setting, limit_seconds: float) -> Table | None:
    """Run a benchmark, and print its table and its duration. Return None if it failed."""
    began = time.monotonic()
    try:
        with time_limit(limit_seconds):
            table = benchmark(setting)
    except Exception as error:
        traceback.print_exc()
        print(f"\nFAILED after {time.monotonic() - began:.1f} s: {name}: {error!r}", flush=True)
        return None
    show(table)
    print(f"  {time.monotonic() - began:.1f} s: {name}", flush=True)
    return table


def _disturbance() -> str:
    """Return a sentence about the load average, if the system reports it."""
    if not hasattr(os, "getloadavg"):
        return ""
    load, processors = os.getloadavg()[1], os.cpu_count()
    return f" The load was {load:.1f} on {processors} processors; the benchmarks alone cause about 1."


def _setting(options: argparse.Namespace, folder: Path) -> Setting:
    setting = Setting(folder, share=0.1, rounds=3, seconds=1.5) if options.quick else Setting(folder)
    return replace(setting, share=options.share or setting.share, trace=options.trace)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parser.add_argument("groups", nargs="*", choices=[[], *GROUPS], metavar="GROUP", help=" ".join(GROUPS))
    parser.add_argument("--table", dest="tables", action="append", default=[], help="run only this table; repeatable")
    parser.add_argument("--quick", action="store_true", help="run all tables in a few minutes; less reliable")
    parser.add_argument("--share", type=float, help="the fraction of each workload to run, such as 0.1")
    parser.add_argument("--limit", type=float, default=LIMIT_SECONDS, help="the seconds after which a table fails")
    parser.add_argument("--directory", type=Path, help="directory for temporary files; its disk is measured")
    parser.add_argument("--trace", type=Path, help="a recorded editing session for the text benchmarks")
    return parser


if __name__ == "__main__":
    sys.exit(main())
