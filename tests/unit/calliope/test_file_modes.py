"""With the usual umask, other users can read no new file with data. A file that exists keeps its mode."""

import errno
import os
from contextlib import AsyncExitStack
from dataclasses import dataclass

import pytest
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal
from calliope.domain import Projection, SqlView
from replication import Node
from replication.records import File, Records

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

TABLE = "CREATE TABLE IF NOT EXISTS sale (cents INTEGER)"


@dataclass
class Sold:
    cents: int


@dataclass
class Job:
    photo: File


@pytest.fixture(autouse=True)
def _usual_umask():
    earlier = os.umask(0o022)
    yield
    os.umask(earlier)


def modes_in(folder):
    return {path.name: path.stat().st_mode & 0o777 for path in folder.rglob("*") if path.is_file()}


async def sell(folder):
    """Return the modes of the files while a journal, its archive and a rebuilt view are open."""
    async with (
        Journal.open(folder / "shop.db", archive=folder / "old.db") as journal,
        SqlView(folder / "sales.db", TABLE) as view,
    ):
        await journal.event_stream("till", Sold).persist(Sold(30))
        sales = Projection("sales", journal, view)
        sales.on(Sold)(lambda record, rows: rows.write("INSERT INTO sale VALUES (:cents)", cents=record.data.cents))
        await sales.catch_up()
        await sales.rebuild()
        return modes_in(folder)


@pytest.mark.slow
@pytest.mark.parametrize("has_mknod", [True, False])
async def test_new_journals_and_views_are_for_their_owner_and_group(tmp_path, monkeypatch, has_mknod):
    def refuse(*_):
        raise PermissionError(errno.EPERM, "as on macOS")

    if not has_mknod:
        monkeypatch.setattr(os, "mknod", refuse)
    modes = await sell(tmp_path)
    assert {"shop.db", "shop.db-wal", "old.db", "sales.db", "sales.db-wal"} <= set(modes)
    assert modes == dict.fromkeys(modes, 0o640)
    assert (tmp_path / "shop.db").stat().st_nlink == 1


@pytest.mark.slow
async def test_files_that_an_operator_has_shared_stay_shared(tmp_path):
    await sell(tmp_path)
    for path in tmp_path.iterdir():
        path.chmod(0o644)
    modes = await sell(tmp_path)
    assert modes == dict.fromkeys(modes, 0o644)


async def test_a_new_view_behind_a_symbolic_link_is_private(tmp_path):
    (tmp_path / "link.db").symlink_to(tmp_path / "shop.db")
    async with SqlView(tmp_path / "link.db", TABLE):
        assert modes_in(tmp_path)["shop.db"] == 0o640


async def test_a_new_view_is_private_also_with_an_engine_of_the_application(tmp_path):
    engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path / 'sales.db'}")
    async with AsyncExitStack() as stack:
        stack.push_async_callback(engine.dispose)
        await stack.enter_async_context(SqlView(engine, TABLE))
        assert modes_in(tmp_path)["sales.db"] == 0o640


async def test_records_and_their_files_are_private_also_in_a_folder_that_is_not(tmp_path):
    (tmp_path / "photos").mkdir(0o755)
    seen = []

    async def blocks():
        for _ in range(3):
            yield b"x" * 2**20
            seen.append(modes_in(tmp_path))

    node = Node.open(tmp_path / "a.db", replica_id="a", files=tmp_path / "photos")
    async with node, Records.open(node, tmp_path / "index.db") as records:
        photo = await node.files.add(blocks())
        await (await records.collection("jobs", Job)).insert(Job(photo))
        seen.append(modes_in(tmp_path))
    assert any(name.startswith("adding.") for modes in seen for name in modes)
    assert {"index.db", photo.id} <= set(seen[-1])
    assert [name for modes in seen for name, mode in modes.items() if mode & 0o007] == []
