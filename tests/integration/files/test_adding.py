"""`files.add` stores a whole file or nothing."""

import asyncio
import io
import shutil
from types import SimpleNamespace

import anyio
import pytest

from calliope import JournalBusyError, JournalClosedError, JournalFormatError, StorageFullError
from replication import Node
from replication.engine.files.file import FILE_BYTES_MAX
from replication.engine.files.folder import RESERVE_BYTES
from tests.integration.files.vans import content, stored, van

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def pieces(*blocks):
    for block in blocks:
        yield block


async def test_each_kind_of_source_gives_the_same_file(tmp_path):
    (path := tmp_path / "pump.jpg").write_bytes(data := content(1, 2**20 + 7))
    async with van(tmp_path, "van") as (node, _), await anyio.open_file(path, "rb") as opened:
        sources = path, str(path), data, bytearray(data), io.BytesIO(data), pieces(data[:9], b"", data[9:]), opened
        files = await asyncio.gather(*map(node.files.add, sources))
        assert [file.name for file in files] == ["pump.jpg"] * 2 + [""] * 5
        assert {(file.id, file.size) for file in files} == {(files[0].id, len(data))}
        assert (await node.files.fetch(files[0])).read_bytes() == data
    assert stored(tmp_path) == {files[0].id, f"{files[0].id}.unsent"}
    with pytest.raises(JournalClosedError):
        await node.files.add(data)


async def test_a_refused_or_cancelled_source_leaves_nothing(tmp_path):
    async def cancelling():
        yield b"half"
        asyncio.current_task().cancel()
        yield b"more"

    with (huge := tmp_path / "huge").open("wb") as opened:
        opened.truncate(FILE_BYTES_MAX + 1)
    async with van(tmp_path, "van") as (node, _):
        with pytest.raises(ValueError, match="at most 4,294,967,296 bytes, not 4,294,967,297"):
            await node.files.add(huge)
        assert not (tmp_path / "van.db-files").exists()
        with pytest.raises(FileNotFoundError):
            await node.files.add(tmp_path / "absent")
        for source in (7, io.StringIO("text"), pieces(b"half", "text")):
            with pytest.raises(TypeError, match="source must"):
                await node.files.add(source)
        with pytest.raises(asyncio.CancelledError):
            await asyncio.create_task(node.files.add(cancelling()))
        assert not stored(tmp_path)


async def test_files_leave_room_for_records(tmp_path, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=2**40, free=RESERVE_BYTES + 100))
    async with van(tmp_path, "van") as (node, _):
        with pytest.raises(StorageFullError, match="that records need"):
            await node.files.add(pieces(bytes(50), bytes(101)))
        assert not stored(tmp_path)
        assert node.files.has(await node.files.add(bytes(100)))


async def test_a_journal_without_a_file_needs_a_folder_of_its_own(tmp_path):
    async with Node.open("memory://", replica_id="a") as node:
        with pytest.raises(ValueError, match="files="):
            await node.files.add(b"x")
    async with Node.open("memory://", replica_id="a", files=tmp_path) as node:
        assert (await node.files.fetch(await node.files.add(b"x", name="../x"))).parent == tmp_path
        with pytest.raises(JournalBusyError):
            await Node.open("memory://", replica_id="b", files=tmp_path).__aenter__()
    (tmp_path / "format").write_text("2\n")
    with pytest.raises(JournalFormatError, match="upgrade"):
        await Node.open("memory://", replica_id="a", files=tmp_path).__aenter__()
