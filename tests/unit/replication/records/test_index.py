"""The index is only a copy: whatever happens to its file, queries show what the node has."""

import json
import os
import shutil
import sqlite3
import tarfile
from contextlib import closing
from dataclasses import dataclass, make_dataclass
from pathlib import Path

import anyio
import apsw
import pytest

from calliope import JournalBusyError, JournalClosedError, JournalFormatError, StorageFullError
from replication import Node
from replication.keys.following.bookmarks import BOOKMARKS, Bookmark, bookmarks_in
from replication.keys.following.key_changes import WRITTEN_KEYS_MAX
from replication.keys.following.mirror import Mirror
from replication.keys.machinery import KeyMachinery
from replication.records import Records
from replication.records.following import Following
from replication.records.sql.index import Index, Row
from replication.records.sql.index_file import IndexFile
from replication.records.sql.table import Table
from replication.transports.memory import MemoryNetwork
from tests.data.stored import write_records
from tests.helpers.samples import for_each_sample
from tests.unit.replication.records.devices import Inspection, alone, key_of

pytestmark = pytest.mark.anyio


def delete(path):
    path.unlink()


def delete_all(path):
    for each in path.parent.glob(f"{path.name}*"):
        each.unlink()


def delete_log(path):
    path.with_name(f"{path.name}-wal").unlink(missing_ok=True)


def empty(path):
    os.truncate(path, 0)


def cut(path):
    os.truncate(path, 5000)


def overwrite(path):
    path.write_bytes(b"noise" * 9000)


def change_a_letter(path):
    path.write_bytes(path.read_bytes().replace(b"Mill", b"Mall"))


def change_the_header(path):
    path.write_bytes(path.read_bytes().replace(b"CalR", b"CalX"))


HARMS = [delete, delete_all, delete_log, empty, cut, overwrite, change_a_letter, change_the_header]


@pytest.mark.slow
@pytest.mark.parametrize("harm", HARMS)
@pytest.mark.parametrize("is_open", [False, True])
async def test_a_lost_or_damaged_index_is_rebuilt(tmp_path, harm, is_open):
    async with alone(tmp_path) as (_, _, things):
        expected = {await things.insert(Inspection("Mill")): Inspection("Mill")}
        assert await things.find() == expected
    if not is_open:
        harm(tmp_path / "index.db")
    async with alone(tmp_path) as (_, _, things):
        assert await things.find() == expected
        if is_open:
            harm(tmp_path / "index.db")
        expected[await things.insert(Inspection("Dam"))] = Inspection("Dam")
        assert await things.find() == expected
    async with alone(tmp_path) as (_, _, things):
        assert await things.find() == expected


@pytest.mark.slow
async def test_the_index_of_another_journal_is_corrected(tmp_path):
    (other := tmp_path / "other").mkdir()
    for folder, site in ((other, "Dam"), (tmp_path, "Mill")):
        async with alone(folder) as (_, _, things):
            record_id = await things.insert(Inspection(site))
            await things.find()
    shutil.copy(other / "index.db", tmp_path / "index.db")
    async with alone(tmp_path) as (_, _, things):
        assert await things.find() == {record_id: Inspection("Mill")}


@pytest.mark.slow
async def test_an_index_is_open_only_once(device, tmp_path):
    with pytest.raises(JournalBusyError, match="open already"):
        async with Records.open(device.node, tmp_path / "index.db"):
            pass
    assert await device.things.find() == {}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["journal.db", "notes.txt", "shop.db"])
async def test_another_file_is_never_taken_for_a_damaged_index(device, tmp_path, name):
    (tmp_path / "notes.txt").write_text("the only copy" * 100)
    with closing(sqlite3.connect(tmp_path / "shop.db")) as shop:
        shop.execute("CREATE TABLE orders (id)")
    before = (tmp_path / name).stat()
    for _ in range(2):
        with pytest.raises(JournalFormatError, match="not an index"):
            async with Records.open(device.node, tmp_path / name):
                pass
    assert (tmp_path / name).stat().st_mtime_ns == before.st_mtime_ns


@pytest.mark.slow
async def test_a_full_disk_fails_queries_and_ends_nothing(device, monkeypatch):
    def fail(*_, **__):
        raise apsw.FullError

    with monkeypatch.context() as patched:
        patched.setattr(IndexFile, "write", fail)
        record_id = await device.things.insert(Inspection("Mill"))
        with pytest.raises(StorageFullError, match="the records are intact"):
            await device.things.find()
        assert await device.things.get(record_id) == Inspection("Mill")
    assert list(await device.things.find()) == [record_id]


async def test_rows_that_wait_for_a_shared_commit_survive_a_full_disk_and_a_close(tmp_path, monkeypatch):
    def fail(*_, **__):
        raise apsw.FullError

    rows = [Row(str(number), b"stamp", "a reason") for number in range(2 * WRITTEN_KEYS_MAX)]
    index = Index(tmp_path / "index.db", lambda: None)
    await index.declare(Table("things", [], [], ""))
    with monkeypatch.context() as patched:
        patched.setattr(IndexFile, "write", fail)
        await index.write("things", rows[:WRITTEN_KEYS_MAX])
        with pytest.raises(StorageFullError):
            await index.unreadable("things")
    assert len(await index.unreadable("things")) == WRITTEN_KEYS_MAX
    await index.write("things", rows[WRITTEN_KEYS_MAX:])
    await index.close()

    index = Index(tmp_path / "index.db", lambda: None)
    assert len(await index.unreadable("things")) == len(rows)
    await index.close()


@pytest.mark.slow
async def test_a_deleted_value_is_in_no_file_of_the_index(device, tmp_path):
    def is_there():
        return any(b"Secret" in path.read_bytes() for path in tmp_path.glob("index.db*"))

    record_id = await device.things.insert(Inspection("Secret", status="Secret"))
    await device.things.find()
    assert is_there()
    await device.things.delete(record_id)
    await device.things.find()
    assert not is_there()


@pytest.mark.slow
async def test_a_start_converts_no_unchanged_record(tmp_path, monkeypatch):
    async with alone(tmp_path) as (_, _, things):
        await things.insert(Inspection("Mill"))
        expected = await things.find()
    monkeypatch.delattr(Following, "_row")
    monkeypatch.setattr(KeyMachinery, "run", lambda _: anyio.sleep_forever())  # so the mirror sees the log being read
    async with alone(tmp_path) as (_, _, things):
        assert await things.find() == expected


@pytest.mark.slow
async def test_a_changed_default_or_validator_rebuilds_the_table(tmp_path):
    @dataclass
    class First:
        name: str

    def version(default, check):
        return make_dataclass("Later", [("name", str), ("level", int, default)], namespace={"__post_init__": check})

    async with alone(tmp_path, First) as (_, _, things):
        await things.insert(First("a"))
    for kind, rows, unreadable in [
        (version(1, lambda self: None), [(1,)], 0),
        (version(2, lambda self: None), [(2,)], 0),
        (version(2, lambda self: int(self.name)), [(2,)], 1),
    ]:
        async with alone(tmp_path, kind) as (_, records, things):
            assert await records.sql("SELECT level FROM things") == rows
            assert len(await things.unreadable()) == unreadable


@pytest.mark.slow
async def test_closed_records_refuse_calls(tmp_path):
    async with alone(tmp_path) as (_, _, things):
        pass
    with pytest.raises(JournalClosedError):
        await things.find()


@pytest.mark.slow
@for_each_sample("records-1.tar.gz")
async def test_the_stored_sample_opens_and_takes_an_edit(sample, tmp_path, caplog):
    with tarfile.open(sample) as tar:
        tar.extractall(tmp_path, filter="data")
    with closing(sqlite3.connect(tmp_path / "index")) as index:
        assert index.execute("SELECT due, visits FROM samples").fetchall() == [("2027-01-04", 3)]
    transport = MemoryNetwork().transport("anna", address="anna")
    async with (
        Node.open(tmp_path / "anna", replica_id="anna", transport=transport) as node,
        Records.open(node, tmp_path / "index") as records,
    ):
        samples = await records.collection("samples", write_records.Sample, indexes=["due"])
        [(record_id, found)] = (await samples.find()).items()
        assert found == write_records.sample()
        async with samples.edit(record_id) as record:
            record.steps.append(("pump", 1.0))
        assert await samples.find() == {record_id: record}
    assert "rebuilt" not in caplog.text


@pytest.mark.slow
async def test_a_bookmark_spares_the_comparison_and_misses_no_later_change(device, tmp_path, monkeypatch):
    async def found():
        async with Records.open(device.node, tmp_path / "second.db") as records:
            return [*await (await records.collection("things", Inspection)).find()]

    kept, deleted = await device.things.insert([Inspection("Mill"), Inspection("Dam")])
    assert await found() == [*await device.things.find()]
    monkeypatch.delattr(Mirror, "_compare_all")
    await device.things.delete(deleted)
    assert await found() == await found() == [kept]


@pytest.mark.slow
async def test_the_stored_sample_of_bookmarks_is_read(device):
    sample = json.loads(Path(write_records.__file__).with_name("mirror-bookmarks-1.json").read_text())
    store = device.node.journal.store
    await store.remember(BOOKMARKS, bytes.fromhex(sample[BOOKMARKS]))
    assert await bookmarks_in(store) == {key_of(""): Bookmark(bytes(range(16)), "anna~1", {"anna~1": 3}, [key_of("a")])}
