"""The parts that need asyncio say so on trio."""

from pathlib import Path

import anyio
import pytest

from calliope.domain.sql_view import SqlView
from replication import Node
from replication.http_api.server import Tokens, serving

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("trio")]


@pytest.mark.parametrize("discover", [False, True])
async def test_listening_is_refused(discover: bool):
    with pytest.raises(RuntimeError, match=r"listening at 127\.0\.0\.1:0 needs asyncio, but this program runs on trio"):
        async with Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0", discover=discover):
            pass


async def test_connecting_is_refused():
    with pytest.raises(RuntimeError, match=r"connecting to 127\.0\.0\.1:1 needs asyncio"):
        async with Node.open("memory://", replica_id="berlin", peers=["127.0.0.1:1"]):
            await anyio.sleep(60)


async def test_the_http_api_is_refused():
    async with Node.open("memory://", replica_id="berlin") as node:
        with pytest.raises(RuntimeError, match=r"listening at 127\.0\.0\.1:0 needs asyncio"):
            async with serving(node, "127.0.0.1:0", Tokens(admit_all=True)):
                pass


async def test_a_sql_view_is_refused_and_creates_no_file(tmp_path: Path):
    with pytest.raises(RuntimeError, match="SqlView needs asyncio"):
        async with SqlView(tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS sales (total INTEGER)"):
            pass
    assert [file async for file in anyio.Path(tmp_path).iterdir()] == []
