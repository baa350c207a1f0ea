"""A process that is killed at any step of a replica's `forget` loses nothing else; the next start completes it."""

import signal
import sys
from pathlib import Path

import anyio
import pytest

from tests.unit.personal.people import ADA, GRACE, Happened, Registered
from tests.unit.personal.replicas import agree, can_be_recovered, emails, people, secret_of

pytestmark = [pytest.mark.soak, pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

PROGRAM = """
import asyncio, os, signal, sys
from calliope import Journal
from calliope.personal import KeyFile

async def main(path, keys, step):
    async with Journal.open(path, keys=keys) as journal:
        setattr(KeyFile, step, lambda *_: os.kill(os.getpid(), signal.SIGKILL))
        await journal.forget("ada")

asyncio.run(main(*sys.argv[1:]))
"""


@pytest.mark.parametrize("step", ["ids_of", "subjects", "destroy", "_write_again", "_empty_log"])
@pytest.mark.release_check(sample=2)
async def test_all_replicas_forget_or_none(cluster, step):
    async with cluster.node("a") as a, cluster.node("b", "a") as b:
        await a.journal.event_stream("local", Happened).persist(Registered("ada", ADA))
        await people(b).persist([Registered("ada", ADA), Registered("grace", GRACE)])
        await emails(a, 2)
        secret = await secret_of("ada", a.journal)
    command = [sys.executable, "-c", PROGRAM, cluster.file("a", "journal"), cluster.file("a", "keys"), step]
    killed = await anyio.run_process(command, check=False, cwd=Path(__file__).parents[3])
    assert killed.returncode == -signal.SIGKILL, killed.stderr
    left = ADA if step == "ids_of" else ""  # the only step before the notice
    async with cluster.node("a") as a, cluster.node("b", "a") as b:
        assert (await a.journal.event_stream("local", Happened).query().run_first()).email == left
        await agree(a, b)
        assert await emails(a, 2) == await emails(b, 2) == [left, GRACE]
    assert await can_be_recovered(secret, cluster.folder) == bool(left)
