"""The library never waits for a thread of the application's pools.

These are anyio's default limiter and asyncio's default executor. All their threads may be waiting for the library.
"""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

USES_A_POOL = re.compile(
    r"to_thread\b|\.run_in_executor\(|run_in_threadpool|sync_to_async|FileResponse|ThreadedResolver"
    r"|anyio\.(Path|open_file|wrap_file|getaddrinfo|connect_tcp|\w*Temporary\w+)\b"
    r"|from anyio import .*\b(Path|open_file|wrap_file|getaddrinfo|connect_tcp|\w*Temporary\w+)\b"
    r"|loop(\(\))?\.get(addr|name)info\("
)

EXCEPTIONS = {
    "calliope/runtime/threads.py",  # it passes limiters of its own
    "calliope/runtime/system.py",  # these two only name what a simulation replaces
    "replication/testing/application/replacements.py",
}


def test_only_one_module_starts_calls_in_worker_threads():
    files = [file for package in ("calliope", "replication") for file in (ROOT / package).rglob("*.py")]
    found = {file.relative_to(ROOT).as_posix() for file in files if USES_A_POOL.search(file.read_text("utf-8"))}
    assert found == EXCEPTIONS, "use run_in_thread of calliope.runtime.threads"


@pytest.mark.parametrize(
    "source",
    [
        "await anyio.to_thread.run_sync(work)",
        "await asyncio.to_thread(work)",
        "await loop.run_in_executor(None, work)",
        "await anyio.Path(file).exists()",
        "from anyio import Event, Path as AsyncPath",
        "await asyncio.get_running_loop().getaddrinfo(host, port)",
    ],
)
def test_a_use_of_a_pool_is_recognised(source):
    assert USES_A_POOL.search(source)
