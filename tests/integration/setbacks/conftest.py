"""Real servers that go back to a copy of their files while programs keep running."""

import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from tests.helpers import nats, postgres
from tests.helpers.folders import folder_in_memory


@dataclass
class Servers:
    """A server, and a spare one that holds its copy. Events in the spare seem to come from a faster process.

    Write them after the events that will be lost. Otherwise the clock of NATS seems to go back, and readers may repeat.
    """

    main: nats.OwnServer | postgres.OwnServer
    spare: nats.OwnServer | postgres.OwnServer

    def open(self, server=None):
        server = server or self.main
        if isinstance(server, nats.OwnServer):
            return Journal.open(nats.url_of_journal(server.url, "shop"))
        return Journal.open(server.url, durability="relaxed")

    def open_copy(self):
        return self.open(self.spare)

    async def back_up(self):
        await self._copy(self.main, self.spare)

    async def go_back(self, while_down=None):
        await self._copy(self.spare, self.main, while_down)

    async def _copy(self, source, target, while_down=None):
        for server in (source, target):
            await anyio.to_thread.run_sync(stop, server)
        if while_down is not None:
            await while_down()
        replace_files(source, target)
        for server in (source, target):
            await anyio.to_thread.run_sync(server.start)


def stop(server):
    if isinstance(server, nats.OwnServer):
        server.stop()
    else:
        server._run("pg_ctl", "stop", "--mode=fast")


def replace_files(source, target):
    if isinstance(source, nats.OwnServer):
        shutil.rmtree(target.data)
        shutil.copytree(source.data, target.data)
        return
    settings = (target.folder / "postgresql.conf").read_text()
    shutil.rmtree(target.folder)
    subprocess.run(["cp", "-a", source.folder, target.folder], check=True)  # keeps the owner
    (target.folder / "postgresql.conf").write_text(settings + "fsync = off\n")


@pytest.fixture(scope="session")
def template():
    """The files of a PostgreSQL server that has never run."""
    with folder_in_memory() as folder:
        yield postgres.OwnServer(Path(folder, "data")).folder


@pytest.fixture(params=[postgres, nats], ids=["postgres", "nats"])
def servers(request):
    options = {"template": request.getfixturevalue("template")} if request.param is postgres else {}
    with request.param.own_server(**options) as main, request.param.own_server(**options) as spare:
        yield Servers(main, spare)


@pytest.fixture
def nats_url():
    with nats.server() as url:
        yield url
