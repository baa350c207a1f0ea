"""Files mean the same in every worker. Each `SharedNode` of one journal stands for a worker."""

import io
import tempfile
import tracemalloc
from contextlib import asynccontextmanager
from dataclasses import dataclass

import anyio
import pytest

from calliope import JournalClosedError
from calliope.runtime.background_tasks import OwnedTasks
from replication import ConnectionLostError, FileUnavailableError, Node
from replication.asgi import SharedNode, key_calls
from replication.asgi.channel import Channel
from replication.asgi.connecting import CutOffError
from replication.engine.files.file import FILE_BYTES_MAX
from replication.records import File

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

CONTENT = bytes(range(251)) * 5_000

ABSENT = File(f"file-sha256-4-{'a' * 64}", "absent.jpg")


@dataclass
class Job:
    photo: File


@pytest.fixture
def workers(tmp_path, monkeypatch):
    """Return a block with the second of two workers, and a function that stops the first, which runs the node."""

    @asynccontextmanager
    async def running(**options):
        first, second = (SharedNode(tmp_path / "a.db", replica_id="a", index=tmp_path / "i", **options) for _ in "12")
        stopping, stopped = anyio.Event(), anyio.Event()

        async def run(task_status):
            async with first.running():
                await first.records.collection("jobs", Job)
                task_status.started()
                await stopping.wait()
            stopped.set()

        async def stop():
            stopping.set()
            await stopped.wait()

        with anyio.fail_after(120):
            async with OwnedTasks() as tasks:
                await tasks.start(run)
                async with second.running():
                    yield second, stop
                await stop()

    with tempfile.TemporaryDirectory() as folder:  # shorter than tmp_path, as the path of a socket must be
        monkeypatch.setattr(tempfile, "tempdir", folder)
        yield running


async def pieces(*all_pieces):
    for piece in all_pieces:
        yield await piece() or b"" if callable(piece) else piece


async def test_every_source_gives_the_same_file(workers, tmp_path):
    (path := tmp_path / "pump.jpg").write_bytes(CONTENT)
    async with workers() as (shared, _):
        photo = await shared.files.add(path)
        for source in (CONTENT, str(path), io.BytesIO(CONTENT), pieces(CONTENT[:9], b"", CONTENT[9:])):
            assert await shared.files.add(source, name="pump.jpg") == photo
        assert (await shared.files.fetch(photo)).read_bytes() == CONTENT
        assert (shared.files.has(photo), shared.files.has(ABSENT)) == (True, False)
        assert (await shared.files.add(b"")).size == 0
        await (await shared.records.collection("jobs", Job)).insert(Job(photo))
        status = await shared.sync_status()
        assert (status.files_to_send, status.file_bytes_to_send) == (1, len(CONTENT))
    with pytest.raises(JournalClosedError):
        await shared.files.add(b"late")


async def test_an_evicted_file_is_fetched_again_after_a_takeover(workers, tmp_path):
    async with (
        Node.open(tmp_path / "b.db", replica_id="b", listen="127.0.0.1:0") as keeper,
        workers(peers=[keeper.address], files=tmp_path / "photos") as (shared, stop),
    ):
        photo = await shared.files.add(CONTENT)
        await (await shared.records.collection("jobs", Job)).insert(Job(photo))
        await shared.sync(60)
        await shared.files.evict([photo])
        assert (shared.files.has(photo), await shared.files.missing()) == (False, {photo.id})
        await stop()
        assert (await shared.files.fetch(photo, 60)).read_bytes() == CONTENT
        assert shared.files.has(photo)


async def test_errors_are_those_of_a_node(workers, tmp_path):
    async def fail():
        raise ConnectionResetError("the browser has left")

    with (tmp_path / "huge").open("wb") as sparse:
        sparse.truncate(FILE_BYTES_MAX + 1)
    async with workers() as (shared, _):
        for source, error in [
            (tmp_path / "none", FileNotFoundError),
            (tmp_path / "huge", ValueError),
            (3, TypeError),
            (io.StringIO("text"), TypeError),
            (pieces(CONTENT, fail), ConnectionResetError),
        ]:
            with pytest.raises(error):
                await shared.files.add(source)
        with pytest.raises(FileUnavailableError, match=r"absent\.jpg"):
            await shared.files.fetch(ABSENT, 0.01)
        with pytest.raises(TypeError, match="File"):
            await shared.files.fetch(ABSENT.id)
    assert {path.name for path in (tmp_path / "a.db-files").glob("*")} <= {"format"}


async def test_a_stream_that_a_takeover_cuts_off_leaves_no_file(workers, tmp_path, monkeypatch):
    monkeypatch.setattr(key_calls, "ENDING_SECONDS", 0)
    async with workers() as (shared, stop):
        with pytest.raises(ConnectionLostError, match="from its beginning"):
            await shared.files.add(pieces(CONTENT, stop, CONTENT))
        photo = await shared.files.add(pieces(b"next"))
    assert {path.stem for path in (tmp_path / "a.db-files").glob("[af][di]*")} == {photo.id}


async def test_bytes_that_are_cut_off_are_sent_again(workers, monkeypatch):
    send = Channel.send

    async def cut_off(channel, *message):
        await send(channel, *message)
        if message and type(message[0]) is bytes:
            monkeypatch.setattr(Channel, "send", send)
            raise CutOffError

    async with workers() as (shared, _):
        monkeypatch.setattr(Channel, "send", cut_off)
        assert (await shared.files.fetch(await shared.files.add(CONTENT))).read_bytes() == CONTENT
        assert Channel.send is send


async def test_memory_does_not_grow_with_the_file(workers):
    large = bytes(32_000_000)
    async with workers() as (shared, _):
        tracemalloc.start()
        try:
            assert (await shared.files.add(pieces(large))).size == len(large)
            assert tracemalloc.get_traced_memory()[1] < len(large) / 2
        finally:
            tracemalloc.stop()
