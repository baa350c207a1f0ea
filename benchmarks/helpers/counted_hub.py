"""Run the command line, and write what it has counted to a file at each SIGUSR1 and at the end.

    python -P counted_hub.py FILE hub serve …

It uses the packages in the current folder, which may be those of another release.
"""

import asyncio
import atexit
import json
import os
import resource
import runpy
import signal
import sys
import threading
from collections import Counter
from pathlib import Path
from typing import Any

import apsw

_CALLS = {
    "syncs, without the registry's": [(os, "fsync"), (os, "fdatasync")],
    "stat calls": [(os, "stat"), (os, "lstat"), (os, "fstat")],
    "started threads": [(threading.Thread, "start")],
    "hand-overs to the loop": [(asyncio.BaseEventLoop, "call_soon_threadsafe")],
    "timers": [(asyncio.BaseEventLoop, "call_at")],
    "turns of the loop": [(asyncio.BaseEventLoop, "_run_once")],
    "started tasks": [(asyncio.BaseEventLoop, "create_task")],
}

_counts = Counter[str]()


def _count_calls(owner: object, name: str, label: str) -> None:
    original = getattr(owner, name)

    def call(*arguments: object, **options: object) -> object:
        _counts[label] += 1
        return original(*arguments, **options)

    setattr(owner, name, call)


def _note_statement(event: dict[str, Any]) -> None:
    if not event["trigger"]:
        _counts["SQL statements"] += 1
        _counts["commits"] += event["sql"] == "COMMIT" and event["connection"].txn_state() == apsw.SQLITE_TXN_WRITE


def _note_connection(connection: apsw.Connection) -> None:
    _counts["SQLite connections"] += 1
    connection.trace_v2(apsw.SQLITE_TRACE_STMT, _note_statement)


def _write(file: Path) -> None:
    usage, new = resource.getrusage(resource.RUSAGE_SELF), file.with_suffix(".new")
    new.write_text(json.dumps(dict(_counts) | {"context switches": usage.ru_nvcsw + usage.ru_nivcsw}))
    new.replace(file)


def main() -> None:
    file = Path(sys.argv.pop(1))
    for label, places in _CALLS.items():
        for owner, name in places:
            _count_calls(owner, name, label)
    apsw.connection_hooks.append(_note_connection)
    signal.signal(signal.SIGUSR1, lambda *_: _write(file))
    atexit.register(_write, file)
    sys.path.insert(0, str(Path.cwd()))
    runpy.run_module("replication.cli", run_name="__main__")


if __name__ == "__main__":
    main()
