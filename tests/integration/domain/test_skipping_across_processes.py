"""The command refuses a skip during the attempt of another process, on each store, and allows it after a kill."""

import subprocess
import sys
from collections.abc import Iterator

import anyio
import pytest

from calliope import Journal
from calliope.domain import ParkedEvents
from tests.helpers import nats, postgres
from tests.helpers.waiting import until
from tests.integration.commands.shells import ROOT, Shell
from tests.unit.domain import skipping
from tests.unit.domain.skipping import Letter, Post, parked_in, write

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def url(request, tmp_path) -> Iterator[str]:
    if request.param == "sqlite":
        yield str(tmp_path / "letters.db")
    elif request.param == "postgres":
        yield postgres.url_of_schema(request.getfixturevalue("postgres_url"), postgres.new_schema())
    else:
        with nats.own_server() as running:
            yield nats.url_of_journal(running.url, nats.new_journal())


class HangingPost(Post):
    async def send(self, letter: Letter) -> None:
        print("trying", flush=True)
        await anyio.sleep_forever()


async def hang(url: str, kind: str) -> None:
    async with Journal.open(url) as journal:
        await getattr(skipping, kind)(journal, HangingPost()).run()


@pytest.mark.parametrize("kind", ["projection", "receptor"])
async def test_a_skip_is_refused_during_a_retry_and_holds_after_its_worker_was_killed(url, kind, tmp_path):
    follower, shell = getattr(skipping, kind), Shell(tmp_path)
    async with Journal.open(url) as journal:
        await write(journal, "bad")
        async with follower(journal, post := Post()).running():
            parked = await parked_in(journal)
        await ParkedEvents(journal).retry(parked)
        skip = ["skip", "--journal", url, str(parked.position)]
        program = [sys.executable, "-m", __name__, url, kind]
        with subprocess.Popen(program, cwd=ROOT, stdout=subprocess.PIPE, text=True) as worker:  # noqa: ASYNC220
            try:
                assert await anyio.to_thread.run_sync(worker.stdout.readline) == "trying\n"
                refused = await anyio.to_thread.run_sync(shell.run, *skip)
            finally:
                worker.kill()
        assert (refused.returncode, refused.stdout) == (1, "")
        assert f"is trying the event at position {parked.position} again; nothing was skipped" in refused.stderr
        assert "will skip" in await anyio.to_thread.run_sync(shell.succeed, *skip)

        post.is_broken = False
        await write(journal, "good")
        async with follower(journal, post).running():
            await until(lambda: post.sent)
        assert post.sent == ["good"]


if __name__ == "__main__":
    anyio.run(hang, *sys.argv[1:])
