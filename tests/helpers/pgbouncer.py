"""A real PgBouncer in front of a PostgreSQL server, from this machine's package."""

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import psycopg
from psycopg.conninfo import conninfo_to_dict
from psycopg.pq import PGconn, Ping

from examples.demo.postgres_server import NO_GROUP

STARTING_SECONDS = 60.0

_SETTINGS = """
[databases]
pooled = {server}

[pgbouncer]
unix_socket_dir = {folder}
listen_port = 5432
auth_type = any
admin_users = postgres
pool_mode = {mode}
default_pool_size = {size}
server_round_robin = 1
server_login_retry = 0.1
log_connections = 0
log_disconnections = 0
"""


@contextmanager
def pgbouncer(server_url: str, *, mode: str = "transaction", size: int = 3) -> Iterator[str]:
    """Yield the URL of a pooler that listens only on a socket file.

    All its sessions are open from the start, and it lends them in turn. So a client that relies on its session fails at
    once, not only under load.

    Args:
        server_url: the server and the database behind the pooler.
        mode: PgBouncer's `pool_mode`.
        size: the number of sessions.
    """
    program = shutil.which("pgbouncer") or shutil.which("pgbouncer", path="/usr/sbin")
    assert program, "install PgBouncer, such as with `apt-get install pgbouncer`"
    given = conninfo_to_dict(server_url)
    server = " ".join(
        f"{name}='{given[name]}'" for name in ("host", "port", "dbname", "user", "password") if given.get(name)
    )
    with tempfile.TemporaryDirectory(prefix="calliope-pool-") as folder, tempfile.TemporaryFile() as log:
        settings = Path(folder) / "pgbouncer.ini"
        settings.write_text(_SETTINGS.format(server=server, folder=folder, mode=mode, size=size))
        user = {}
        if os.geteuid() == 0:  # PgBouncer refuses to run as root
            user = {"user": "nobody", "group": NO_GROUP, "extra_groups": []}
            for path in (folder, settings):
                shutil.chown(path, "nobody")
        url = f"postgresql://postgres@/pooled?host={folder}&port=5432"
        with subprocess.Popen([program, settings], stdout=log, stderr=log, cwd="/", **user) as process:
            try:
                deadline = time.monotonic() + STARTING_SECONDS
                while PGconn.ping(url.encode()) != Ping.OK:
                    assert process.poll() is None, os.pread(log.fileno(), 4096, 0).decode()
                    assert time.monotonic() < deadline, "PgBouncer did not start"
                    time.sleep(0.01)
                if mode == "transaction":
                    in_each_session(url, size, "SELECT 1")
                yield url
            finally:
                process.kill()


def in_each_session(url: str, size: int, statement: str) -> list[list[tuple[object, ...]]]:
    """Borrow all sessions of a pooler at once, run a statement in each of them, and return the rows."""
    with ExitStack() as stack:
        cursors = [stack.enter_context(psycopg.connect(url)).execute(statement.encode()) for _ in range(size)]
        return [cursor.fetchall() if cursor.description else [] for cursor in cursors]
