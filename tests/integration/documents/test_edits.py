"""Edits from Python, values and versions: all is stored as it came, or refused."""

import asyncio
from datetime import date, timedelta

import pytest
from pycrdt import Doc, Map, Text, XmlElement, XmlFragment, XmlText

from calliope import Journal
from calliope.web.documents import DocumentError, Documents, document, journal_shelf, updates
from calliope.web.documents.encoding import block, clocks_in
from calliope.web.documents.restoring import way_back
from replication import Node
from replication.http_api.keys.documents import NodeDocuments
from tests.integration.documents.editors import append, editor, embed, framed, take, text_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def notes():
    async with Journal.open("memory://") as journal:
        yield Documents(journal, access=lambda scope, name: "write", version_interval=timedelta(0))


@pytest.fixture(params=["journal", "node"])
async def anywhere(request):
    async with Node.open("memory://", replica_id="a") as node:
        yield NodeDocuments(node) if request.param == "node" else Documents(node.journal)


async def change(notes, function):
    async with notes.edit("plan") as doc:
        function(doc.get("text", type=Text))


WRONG = {
    "insert": lambda text: text.insert(5, "x"),
    "delete": lambda text: text.__delitem__(slice(0, 3)),
    "replace": lambda text: text.__setitem__(2, "u"),
    "format": lambda text: text.format(0, 3, {"bold": True}),
    "after an embed": lambda text: (text.insert_embed(0, {}), text.insert(4, "x")),
    "XML": lambda text: text.doc.get("page", type=XmlFragment).children.append(XmlText("ü")).insert(1, "x"),
    "panic": lambda text: text.__delitem__(slice(0, 99)),
    "date": lambda text: text.doc.get("form", type=Map).update({"a": {"day": date(2020, 1, 1)}}),
    "NaN in an embed": lambda text: text.insert_embed(0, {"x": float("nan")}),
    "XmlHook": lambda text: text.doc.apply_update(b"\1\1\7\0\7\1\3xml\5\5chart\0"),
}


@pytest.mark.parametrize("kind", WRONG)
async def test_an_edit_that_pycrdt_would_get_wrong_stores_nothing(notes, kind):
    await append(notes, "Grüße")
    with pytest.raises(DocumentError):
        await change(notes, lambda text: (text.insert(7, "!"), WRONG[kind](text)))
    await change(notes, lambda text: text.insert(4, "-"))
    assert await text_of(notes) == "Grü-ße"


async def test_early_imports_wait_and_a_repeated_one_makes_no_version(notes):
    made = [b"\1\1\7\0\4\1\4text\2ab\0", b"\1\1\7\2\x84\7\1\1c\0", b"\0\1\7\1\0\1"]
    for update in [*reversed(made), *made]:
        await take(notes, update)
    assert (await text_of(notes), len(await notes.versions("plan"))) == ("bc", 2)


async def test_edits_share_a_client_unless_they_overlap(anywhere):
    for _ in range(3):
        async with anywhere.edit("plan") as doc:
            doc.get("text", type=Text).insert(0, "a")
            await append(anywhere, "b")
    assert sorted(await text_of(anywhere)) == list("aaabbb")
    assert len(clocks_in((await anywhere.read("plan")).get_state())) == 2
    with pytest.raises(DocumentError, match="after its `edit` block"):
        doc["text"].insert(0, "late")


async def test_only_a_subdocument_with_content_is_refused(notes):
    async with notes.edit("plan") as doc:
        doc.get("pages", type=Map)["first"] = Doc()
    with pytest.raises(DocumentError, match="subdocument cannot be stored"):
        async with notes.edit("plan") as doc:
            doc.get("pages", type=Map)["second"] = Doc({"text": Text("lost")})
    assert [*(await notes.read("plan")).get("pages", type=Map).keys()] == ["first"]


@pytest.mark.parametrize(
    ("head", "value"),
    [
        (b"\x28\1\1m\1k\1", b"\x76\x08" + b"".join(b"\1%c\x7e" % key for key in b"qwertyui")),
        (b"\x28\1\1m\1k\1", b"\x7d\x40"),
        (b"\x29\1\1m\1k", b"\4page\x76\1\4meta\x77\5title"),
        (b"\5\1\4text", block(b'{"x":919.2818277163375}')),
    ],
    ids=["keys", "minus zero", "meta", "digits"],
)
async def test_a_value_keeps_its_bytes_in_an_import_a_merge_a_compaction_and_a_restore(notes, head, value):
    update = b"\1\1\7\0" + head + value + b"\0"
    await take(notes, update)
    [entry] = await notes._document("plan").entries()
    assert entry.data == updates.merged([update, update]) == updates.compacted(update) == update
    assert value in way_back([update, b"\0\1\7\1\0\1"], update)


def test_json_that_pycrdt_refuses_is_rewritten_and_other_json_stays():
    sent = rb'["\ud83c","\\ud83c","\ud83c\udf89",10000000000000000000,"10000000000000000000"]'
    kept = rb'["\ufffd","\\ud83c","\ud83c\udf89",10000000000000000000.0,"10000000000000000000"]'
    assert updates.admitted(embed(sent)) == embed(kept)


async def test_two_restores_at_once_make_one_change_and_one_version(anywhere):
    await append(anywhere, "agreed")
    version = await anywhere.save_version("plan", "agreed")
    for count in (2, 3):
        await change(anywhere, Text.clear)
        await asyncio.gather(*(anywhere.restore("plan", version) for _ in range(2)))
        assert (await text_of(anywhere), len(await anywhere.versions("plan"))) == ("agreed", count)


def test_two_nodes_make_the_same_change_for_the_same_restore():
    doc = Doc({"page": XmlFragment([XmlElement("p", {"a": "1"}, [XmlText(each)]) for each in "abcdef"])})
    version, shown = doc.get_update(), str(doc["page"])
    del doc["page"].children[:]
    restores = [way_back([doc.get_update()], version) for _ in range(2)]
    assert str(updates.doc_of(doc.get_update(), *restores).get("page", type=XmlFragment)) == shown


async def test_listing_versions_reads_none_of_their_content(notes, monkeypatch):
    await append(notes, "x" * 1_100_000)
    saved, parts, decode = [await notes.save_version("plan", each) for each in "ab"], [], journal_shelf._decode
    monkeypatch.setattr(journal_shelf, "_decode", lambda payload: parts.append(len(payload)) or decode(payload))
    assert await notes.versions("plan") == saved[::-1]
    assert sum(parts) < 1_000
    assert len(await text_of(notes, "plan", saved[0])) == 1_100_000


async def test_writers_at_once_cannot_overfill_a_document(anywhere, monkeypatch):
    monkeypatch.setattr(document, "DOCUMENT_BYTES_MAX", 1_000)
    results = await asyncio.gather(*(append(anywhere, "x" * 400) for _ in range(4)), return_exceptions=True)
    assert (results.count(None), len(await text_of(anywhere))) == (2, 800)


async def test_a_new_editor_and_a_paragraph_load_no_document_and_a_repetition_makes_no_version(notes, monkeypatch):
    paragraph = Doc({"page": XmlFragment([XmlElement("p", None, [XmlText("😀")])])}).get_update()
    monkeypatch.setattr(updates, "Doc", None)
    for _ in range(2):
        async with notes.running(), editor(notes) as ada:
            await ada.send(framed(b"\0\2", paragraph))
            await ada.receive_until(lambda ada=ada: len(ada.doc.get("page", type=XmlFragment).children))
    assert await notes.versions("plan") == []
