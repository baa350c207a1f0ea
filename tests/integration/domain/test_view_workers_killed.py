"""Two workers are killed at random while people join, are forgotten and return, and while versions change."""

import asyncio
import random
import subprocess
import sys
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from tests.helpers.waiting import until
from tests.integration.domain.clubs import Club, deleting, opened_club
from tests.integration.domain.view_engines import engine_for

pytestmark = [pytest.mark.anyio, pytest.mark.soak, pytest.mark.event_loops("asyncio")]

TABLE = "CREATE TABLE IF NOT EXISTS member (id TEXT, email TEXT, version INTEGER)"
ROUNDS = 6


async def work(folder: str, url: str, schema: str, version: str, has_handler: str) -> None:
    path = Path(folder)
    engine = engine_for(url, search_path=schema) if url else None
    async with Journal.open(path / "club.db", keys=path / "keys.db") as journal:
        club = Club(path, journal, engine or path / "view.db")
        async with club.view(TABLE) as view:
            insert = f"INSERT INTO member VALUES (:member, :email, {version})"
            projection = club.members(view, insert, version=int(version), batch=5)
            print(flush=True)
            await (deleting(projection) if has_handler else projection).run()


@pytest.mark.parametrize("has_handler", [False, True])
@pytest.mark.parametrize("database", ["sqlite", "postgres"])
@pytest.mark.release_check(sample=1)
async def test_the_view_ends_as_the_events_and_erasures_say(tmp_path, request, database, has_handler):
    server = request.getfixturevalue("postgres_url") if database == "postgres" else None
    chance, workers, expected, erasures = random.Random(f"{database} {has_handler}"), [], [], 0
    async with opened_club(tmp_path, server) as club, club.view(TABLE) as view:
        place = ["", ""]
        if server:
            place = [server, (await view.fetch("SELECT current_schema()"))[0][0]]

        async def start(version):
            command = [sys.executable, "-m", __spec__.name, tmp_path, *place, str(version), "1" * has_handler]
            workers.append(await anyio.open_process(command, stderr=None, stdout=subprocess.PIPE))
            await workers[-1].stdout.receive()

        async def kill(worker):
            assert worker.returncode is None
            worker.kill()
            await worker.aclose()
            workers.remove(worker)

        try:
            await start(1)
            for round_ in range(ROUNDS):
                await start(version := 1 + round_ // 2)
                for _ in range(chance.randrange(5, 15)):
                    names = [f"p{chance.randrange(30)}" for _ in range(5)]
                    await club.join(*names)
                    expected += [(name, f"{name}@example.org") for name in names]
                    if chance.random() < 0.3:
                        erasures += await club.journal.forget(gone := names[0])
                        kept = [row for row in expected if row[0] != gone]
                        expected = kept if has_handler else kept + [(gone, "")] * (len(expected) - len(kept))
                    await anyio.sleep(chance.random() / 10)
                await kill(workers[0] if round_ == ROUNDS - 1 else chance.choice(workers))

            async def is_right():
                rows = await view.fetch("SELECT * FROM member")
                return sorted(map(tuple, rows)) == sorted((*row, version) for row in expected)

            await until(is_right)
            await club.reported(erasures)
            for name in {f"p{number}" for number in range(30)} - {name for name, email in expected if email}:
                assert server or not club.files_have(f"{name}@")
        finally:
            for worker in workers:
                worker.kill()
                await worker.aclose()


if __name__ == "__main__":
    asyncio.run(work(*sys.argv[1:]))
