"""Puts the stored samples of journals into each kind of store."""

import gzip
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.data.stored.write_samples import POSTGRES_PROGRAMS
from tests.helpers import nats, postgres


@contextmanager
def sqlite_urls(sample: Path, folder: Path) -> Iterator[tuple[str, str]]:
    with tarfile.open(sample / "sqlite.tar.gz") as archive:
        archive.extractall(folder, filter="data")
    yield f"{folder}/journal.db", f"{folder}/node.db"


@contextmanager
def postgres_urls(sample: Path, folder: Path) -> Iterator[tuple[str, str]]:
    with postgres.own_server() as server:
        dump = gzip.decompress((sample / "postgres.sql.gz").read_bytes())
        subprocess.run(
            [POSTGRES_PROGRAMS / "psql", "--quiet", "--set=ON_ERROR_STOP=1", server.url],
            input=dump,
            check=True,
            stdout=subprocess.DEVNULL,
        )
        mark = "&" if "?" in server.url else "?"
        yield f"{server.url}{mark}schema=journal", f"{server.url}{mark}schema=node"


@contextmanager
def nats_urls(sample: Path, folder: Path) -> Iterator[tuple[str, str]]:
    with tarfile.open(sample / "nats.tar.gz") as archive:
        archive.extractall(folder, filter="data")
    with nats.own_server(jetstream=None, more=f'jetstream {{ store_dir: "{folder}" }}') as server:
        yield f"{server.url}/journal", f"{server.url}/node"
