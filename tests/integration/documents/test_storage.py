"""Documents in a journal: versions, compaction, deletion, and the journal's other users."""

import gzip
import io
import subprocess
import sys
from base64 import b64decode
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path

import pytest
from pycrdt import Array, Map, Text, XmlElement, XmlFragment, XmlText

from calliope import Journal, StorageError, UntypedEvent, event
from calliope.copying import back_up, copy_journal, restore
from calliope.domain import Projection, Retention, RetentionRule
from calliope.domain.sql_view import SqlView
from calliope.event_log import export_json_lines
from calliope.web.documents import DocumentDeletedError, DocumentError, Documents, document, updates
from calliope.web.documents.restoring import way_back
from tests.helpers.samples import for_each_sample
from tests.integration.documents.editors import append, text_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

ROOT = Path(__file__).parents[3]


@event("documents-test.sold")
@dataclass(frozen=True)
class Sold:
    count: int


@pytest.fixture
def compacts_often(monkeypatch):
    monkeypatch.setattr(document, "CHANGES_MAX", 4)


def shown(doc):
    return (
        doc.get("text", type=Text).diff(),
        str(doc.get("page", type=XmlFragment)),
        doc.get("form", type=Map).to_py(),
        doc.get("list", type=Array).to_py(),
    )


async def test_a_restore_brings_back_formats_xml_maps_and_lists_as_a_new_change(compacts_often):
    async with Journal.open("memory://") as journal:
        documents = Documents(journal)
        async with documents.edit("plan") as doc:
            doc["text"], doc["form"] = Text("plain 😀 "), Map({"a": 1, "nested": Array([1, 2])})
            doc["text"].insert(len(doc["text"]), "bold", {"bold": True})
            doc["text"].insert_embed(0, {"image": "a.png"})
            doc["page"] = XmlFragment([XmlElement("p", {"level": "1"}, [XmlText("first")])])
            doc["page"].children[0].children[0].format(0, 2, {"em": {}})
        version, then = await documents.save_version("plan", "draft"), shown(await documents.read("plan"))
        async with documents.edit("plan") as doc:
            doc.get("text", type=Text).clear()
            del doc.get("page", type=XmlFragment).children[0]
            doc.get("form", type=Map).update({"a": 2, "nested": None, "b": 3})
            doc.get("list", type=Array).append(1)
        for letter in "later":
            await append(documents, letter)
        open_copy = await documents.read("plan")
        later = shown(open_copy)

        await documents.restore("plan", version.id)

        open_copy.apply_update((await documents.read("plan")).get_update(open_copy.get_state()))
        assert shown(open_copy) == shown(await documents.read("plan", version)) == then != later
        automatic, saved = await documents.versions("plan")
        assert (automatic.label, saved) == ("", version)
        await documents.restore("plan", automatic)
        assert shown(await documents.read("plan")) == later
        with pytest.raises(DocumentError, match="has no version 'saved-9'"):
            await documents.restore("plan", "saved-9")


async def test_automatic_versions_follow_the_interval_and_only_the_newest_stay():
    minutes = 0
    async with Journal.open("memory://", clock=lambda: minutes * 60_000_000) as journal:
        documents = Documents(journal, versions_kept=2)
        await documents.save_version("plan", "empty")
        for minutes, letter in zip((1, 2, 12, 13, 30, 50), "abcdef", strict=True):  # noqa: B007 - the clock reads it
            await append(documents, letter)
        assert [await text_of(documents, "plan", each) for each in await documents.versions("plan")] == [
            "abcde",
            "abcd",
            "",
        ]


async def test_an_edit_that_fails_stores_nothing():
    async def fail(documents):
        async with documents.edit("plan") as doc:
            doc["text"] = Text("a")
            raise KeyError

    async with Journal.open("memory://") as journal:
        with pytest.raises(KeyError):
            await fail(Documents(journal))
        assert await journal.head() == 0


def test_compaction_keeps_updates_that_wait_for_another():
    doc, made = updates.doc_of(updates.EMPTY), []
    doc.observe(lambda event: made.append(event.update))
    for index, letter in zip((0, 0, 0, 3), "abcd", strict=True):
        doc.get("text", type=Text).insert(index, letter)
    state = updates.EMPTY
    for number in (0, 2, 3, 1):
        state = updates.compacted(updates.merged([state, made[number]]))
    assert str(updates.doc_of(state).get("text", type=Text)) == "cbad"


EMOJIS = b"\1\1\1\0\4\1\4text\x0b" + "😀a😀bc".encode() + b"\0"
DELETING_B = b"\0\1\1\1\5\1"


@pytest.mark.parametrize(
    ("change", "text"),
    [
        pytest.param(b"\0\1\1\1\3\1", "😀a\ufffdc", id="the first half is deleted"),
        pytest.param(b"\0\1\1\1\4\1", "😀a\ufffdc", id="the second half is deleted"),
        pytest.param(b"\1\1\2\0\xc4\1\3\1\4\1x\0", "😀a\ufffdx\ufffdc", id="a letter is between the halves"),
        pytest.param(b"\1\1\2\0\xc4\1\2\1\3\1x\0", "😀ax😀c", id="a letter is before the emoji"),
    ],
)
def test_a_change_to_half_an_emoji_has_the_result_of_yjs_and_moves_no_other_letter(change, text):
    state = updates.compacted(updates.merged([EMOJIS, change]))
    assert str(updates.doc_of(updates.merged([state, DELETING_B])).get("text", type=Text)) == text


@pytest.mark.parametrize("change", [b"\1\1\2\0\xc4\1\3\1\4\1x\0", b"\0\1\1\1\1\3"], ids=["insertion", "deletion"])
def test_a_version_whose_emoji_was_divided_later_is_restored(change):
    restores = [way_back([EMOJIS, change], EMOJIS) for _ in range(2)]
    assert str(updates.doc_of(EMOJIS, change, *restores).get("text", type=Text)) == "😀a😀bc"


@pytest.mark.parametrize(
    ("count", "items"),
    [
        pytest.param(2, b"\x27\1\1m\1k\2", id="an attribute of a text"),
        pytest.param(3, b"\7\1\1x\3\1p\x27\0\1\0\1s\1", id="a map in an attribute"),
        pytest.param(3, b"\7\1\1x\3\1p\7\0\1\0\1", id="a map in an element"),
    ],
)
def test_a_restore_covers_what_pycrdt_does_not_show(count, items):
    version = b"\1%c\1\0%b\x28\0\1%c\1a\1\x77\3old\0" % (count, items, count - 2)
    deletion = b"\0\1\1\1%c\1" % (count - 1)
    assert b"old" in (restore := way_back([version, deletion], version))
    assert way_back([version, deletion, restore], version) is None


def test_a_restore_whose_result_would_differ_is_refused():
    with pytest.raises(DocumentError, match="would differ"):
        way_back([EMOJIS.replace(b"bc", b"xy")], EMOJIS)


def test_content_that_pycrdt_refuses_is_kept_for_the_browsers():
    child_of_a_letter = updates.merged([b"\1\1\1\0\4\1\4text\1a\0", b"\1\1\7\0\4\0\1\0\1b\0"])
    with pytest.raises(DocumentError):
        updates.doc_of(child_of_a_letter)
    assert updates.compacted(child_of_a_letter) == child_of_a_letter
    assert updates.missing([child_of_a_letter], b"\0") == child_of_a_letter


async def test_nothing_is_left_of_a_deleted_document_and_its_name_stays_closed():
    async with Journal.open("memory://") as journal:
        documents = Documents(journal, version_interval=timedelta(0))
        for name in ("plan", "plan", "planet"):
            await append(documents, "secret" if name == "plan" else "stays", name)
        await documents.save_version("plan", "secret")
        late = documents.edit("plan")
        (await late.__aenter__()).get("text", type=Text).insert(0, "secret")

        assert [await documents.delete("plan"), await documents.delete("plan")] == [True, False]

        for refused in (late.__aexit__(None, None, None), documents.read("plan"), documents.versions("plan")):
            with pytest.raises(DocumentDeletedError):
                await refused
        parts = [record.data for record in await journal.records(types="calliope.document").run_collect()]
        assert "secret" not in repr([(b64decode(part.data), part.label) for part in parts])
        assert await documents.names("pla") == ["planet"]


@pytest.mark.parametrize("interrupted", ["document", "document-auto", "document-saved"])
async def test_a_second_call_completes_an_interrupted_deletion(monkeypatch, interrupted):
    async with Journal.open("memory://") as journal:
        documents = Documents(journal, version_interval=timedelta(0))
        for _ in range(2):
            await append(documents, "secret")
        await documents.save_version("plan", "secret")
        remove_events = type(journal.store).remove_events

        async def fail(store, stream_id, **options):
            if stream_id == f"calliope:{interrupted}:plan":
                raise StorageError("the disk has failed")
            return await remove_events(store, stream_id, **options)

        with monkeypatch.context() as patch:
            patch.setattr(type(journal.store), "remove_events", fail)
            with pytest.raises(StorageError, match="the disk has failed"):
                await documents.delete("plan")
        await documents.delete("plan")

        parts = [record.data for record in await journal.records(types="calliope.document").run_collect()]
        assert {(part.kind, part.data, part.label) for part in parts} == {("deleted", "", "")}
        assert await documents.names() == []


async def test_documents_survive_retention_copies_and_backups_and_hinder_no_reader(tmp_path, compacts_often):
    path, text = tmp_path / "j.db", "abcdefghij"
    async with Journal.open(path, durability="relaxed") as journal:
        documents = Documents(journal)
        await journal.event_stream("till", Sold).persist(Sold(1))
        for letter in text:
            await append(documents, letter)
        version = await documents.save_version("plan", "all")
        assert len(await journal.records(prefix="calliope:document:").run_collect()) < 4
        assert (await journal.records().run_first()).data == Sold(1)
        assert await export_json_lines(journal.records(event_type=UntypedEvent), io.StringIO())
        await back_up(path, tmp_path / "backup")
        async with Journal.open(tmp_path / "copy.db") as copy:
            await copy_journal(journal, copy)
        await Retention(journal, RetentionRule("delete", older_than=timedelta(0), whole_streams=True)).apply()
    await restore(tmp_path / "backup", tmp_path / "restored.db")

    for name in ("j.db", "copy.db", "restored.db"):
        async with Journal.open(tmp_path / name, durability="relaxed") as journal:
            documents = Documents(journal)
            for letter in "12345":
                await append(documents, letter)
            assert (await text_of(documents), await text_of(documents, "plan", version)) == (f"{text}12345", text)
            sold = [each for each in await journal.records().run_collect() if each.data == Sold(1)]
            assert len(sold) == (name != "j.db")


async def test_a_projection_continues_after_the_event_at_its_place_was_compacted(tmp_path, compacts_often):
    handled = []
    for count in (1, 2, 3):
        async with Journal.open(tmp_path / "j.db") as journal, SqlView(tmp_path / "view.db") as view:
            sales = Projection("sales", journal, view)
            sales.on(Sold)(lambda record, rows: handled.append(record.data.count))
            await journal.event_stream("till", Sold).persist(Sold(count))
            await append(Documents(journal), "a")
            await sales.catch_up()
            for letter in "bcdefg":
                await append(Documents(journal), letter)
    assert handled == [1, 2, 3]


@for_each_sample("documents-1.db.gz")
async def test_the_stored_sample_opens_and_a_program_without_the_extra_reads_its_records(sample, tmp_path):
    path = tmp_path / "j.db"
    path.write_bytes(gzip.decompress(sample.read_bytes()))
    program = f"""
import sys, anyio
sys.modules["pycrdt"] = None
import calliope.web, replication.http_api.server
async def main():
    async with calliope.Journal.open({str(path)!r}) as journal:
        print(type((await journal.records(prefix="calliope:document").run_first()).data).__name__)
anyio.run(main)
import calliope.web.documents
"""
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, cwd=ROOT)  # noqa: ASYNC221
    assert result.stdout == "DocumentPart\n", result.stderr
    assert "pip install 'calliope-streams[documents]'" in result.stderr.splitlines()[-1]
    async with Journal.open(path) as journal:
        documents = Documents(journal)
        await append(documents, "!")
        assert (await documents.names(), await text_of(documents)) == (["plan"], "abcde!")
        assert await text_of(documents, "plan", (await documents.versions("plan"))[-1]) == "ab"
