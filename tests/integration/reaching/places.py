"""A primary with a standby, and databases in them. The operator uses psycopg2, which every environment has."""

import copy
import os
import shutil
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg2

from tests.helpers.postgres import OwnServer, own_server
from tests.helpers.waiting import until

PATIENCE_SECONDS = 60

SOCKET = ".s.PGSQL.5432"

DATABASES = {"UTF8": "shop", "SQL_ASCII": "old_shop"}


@dataclass
class Pair:
    primary: OwnServer
    standby: OwnServer


@contextmanager
def pair_of_servers() -> Iterator[Pair]:
    with own_server() as primary:
        for statement in ("ALTER SYSTEM SET fsync TO off", "SELECT pg_reload_conf()"):
            sql(primary.url, statement)
        # The login has no rights, and the role has them only by being assumed.
        sql(primary.url, "CREATE ROLE owner; CREATE ROLE today LOGIN NOINHERIT IN ROLE owner")
        for encoding, name in DATABASES.items():
            sql(primary.url, f"CREATE DATABASE {name} OWNER owner ENCODING '{encoding}' TEMPLATE template0")
        standby = copy.copy(primary)
        standby.folder = primary.folder.with_name("standby")
        standby.url = primary.url.replace(str(primary.folder), str(standby.folder))
        start_standby(standby, primary)
        try:
            yield Pair(primary, standby)
        finally:
            standby.stop()


def start_standby(standby: OwnServer, primary: OwnServer) -> None:
    """Replace the files of a server that does not run by a copy of a primary's, and let it follow that primary."""
    shutil.rmtree(standby.folder, ignore_errors=True)
    standby.folder.mkdir(mode=0o700)
    owner = primary.folder.stat()
    os.chown(standby.folder, owner.st_uid, owner.st_gid)
    standby._run("pg_basebackup", f"--dbname={primary.url}", "--write-recovery-conf", "--no-sync", "-cfast")
    (standby.folder / ".s.PGSQL.5432.lock").unlink()  # the copy of the primary's
    with (standby.folder / "postgresql.conf").open("a") as settings:
        settings.write(f"unix_socket_directories = '{standby.folder}'\n")
    standby.start()


def lead(door: Path, server: OwnServer) -> Path:
    """Let new connections to a folder reach a server, as a proxy does. Open ones stay where they are."""
    door.mkdir(exist_ok=True)
    (door / "next").symlink_to(server.folder / SOCKET)
    (door / "next").replace(door / SOCKET)
    return door


async def wait_until_copied(pair: Pair) -> None:
    [(end,)] = sql(pair.primary.url, "SELECT pg_current_wal_flush_lsn()")
    await until(lambda: sql(pair.standby.url, f"SELECT pg_last_wal_replay_lsn() >= '{end}'") == [(True,)])


def sql(url: str, statement: str) -> list[Any]:
    with closing(psycopg2.connect(url, client_encoding="UTF8")) as connection:
        connection.autocommit = True
        cursor = connection.cursor()
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else []


class Place:
    """An empty database that belongs to the role `owner`. With a `name`, it is a new one.

    Attributes:
        hosts: the servers that the parts are told of.
        server: the server that accepts writes now.
    """

    def __init__(self, pair: Pair, *, encoding: str = "UTF8", name: str = "") -> None:
        self.name = name or DATABASES[encoding]
        if name:
            sql(pair.primary.url, f"CREATE DATABASE {name} OWNER owner")
        self.server = pair.primary
        self.hosts = [pair.primary.folder]
        self.signal("pg_terminate_backend(pid, 30000)")
        self.sql(f"ALTER DATABASE {self.name} RESET ALL")
        self.sql(
            "SET ROLE NONE; DROP SCHEMA IF EXISTS orders, public CASCADE; CREATE SCHEMA public AUTHORIZATION owner"
        )

    def url(self, driver: str = "") -> str:
        """Return the one URL that an application gives to all parts."""
        parameters = f"host={','.join(map(str, self.hosts))}&options=-crole%3Downer&schema=orders&statement_timeout=50"
        return f"postgresql{driver and '+'}{driver}://today@/{self.name}?{parameters}"

    @property
    def operators_url(self) -> str:
        options = "-crole%3Downer%20-cdefault_transaction_read_only%3Doff"
        return f"postgresql://postgres@/{self.name}?host={self.server.folder}&options={options}"

    def sql(self, statement: str) -> list[Any]:
        return sql(self.operators_url, statement)

    def signal(self, function: str, where: str = "true") -> list[Any]:
        """Call a function for each session of the parts."""
        sessions = f"pg_stat_activity WHERE datname = '{self.name}' AND usename = 'today' AND {where}"
        return sql(self.server.url, f"SELECT {function} FROM {sessions}")

    def logged(self, words: str) -> int:
        return (self.server.folder / "log").read_text(errors="replace").count(words)
