"""The copies of `read` and `edit`: they lose nothing, and other documents of pycrdt stay as they are."""

import subprocess
import sys
import weakref
from uuid import uuid4

import pytest
from pycrdt import Array, Doc, Map, Text, UndoManager, XmlElement, XmlFragment, XmlText

from calliope import Journal
from calliope.web.documents import DocumentError, Documents
from tests.integration.documents.editors import append, embed, take, text_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

JSON = b'{"q":1,"w":2,"e":3,"r":4,"t":5,"x":919.2818277163375}'
SUBDOCUMENT = b"\4page\x76\1\4meta\x77\5title"


@pytest.fixture
async def notes():
    async with Journal.open("memory://") as journal:
        yield Documents(journal)


def encoded_keys(keys: str) -> bytes:
    return b"".join(b"\1%c\x7e" % key for key in keys.encode())


async def last_change(notes) -> bytes:
    return (await notes._document("plan").entries())[-1].data


async def test_a_block_is_stored_although_an_iterator_keeps_its_transaction_open(notes, caplog):
    async with notes.edit("plan") as doc:
        doc["tasks"] = Map({"a": 1, "b": 2})
        tasks = doc["tasks"].values()
        next(tasks)
        doc["text"] = Text("found")
    tasks.close()
    assert (await text_of(notes), caplog.text) == ("found", "")


async def test_the_copy_is_freed_after_its_block(notes):
    async with notes.edit("plan") as doc:
        doc["card"] = Map({"tags": []})
        assert doc["card"]["tags"] == []
    reference = weakref.ref(doc)
    del doc
    assert reference() is None


async def test_a_shared_type_is_not_replaced_by_an_empty_one(notes):
    async with notes.edit("plan") as doc:
        doc["card"] = Map({"title": Text("milk"), **dict.fromkeys("ab", Array())})
    with pytest.raises(DocumentError, match="already in a document"):
        async with notes.edit("plan") as doc:
            doc.get("card", type=Map)["title"] += "!"
    assert (await notes.read("plan")).get("card", type=Map).to_py() == {"title": "milk", "a": [], "b": []}


async def test_an_edit_does_not_reuse_the_ids_of_an_import_that_waits(notes):
    first = Doc({"text": Text("a")}).get_update()
    async with notes.edit("source") as doc:
        doc.apply_update(first)
        before = doc.get_state()
        doc.get("text", type=Text).insert(1, "b")
    await take(notes, doc.get_update(before))
    await append(notes, "c")
    await take(notes, first)
    assert sorted(await text_of(notes)) == list("abc")


async def test_python_reads_and_writes_keys_in_their_order(notes, caplog):
    async with notes.edit("plan") as doc:
        doc["forms"] = Array([{"fields": [dict.fromkeys("qwertyui")]}])
        doc["page"] = XmlFragment([XmlElement("p", {"style": dict.fromkeys("asdfghjk")})])
    async with notes.edit("plan") as doc:
        style = doc.get("page", type=XmlFragment).children[0].attributes["style"]
        doc["form"] = Map({"fields": doc.get("forms", type=Array)[0]["fields"][0] | style})
    assert encoded_keys("qwertyuiasdfghjk") in await last_change(notes)
    assert "".join((await notes.read("plan")).get("form", type=Map).to_py()["fields"]) == "qwertyuiasdfghjk"
    assert not caplog.text


async def test_two_orders_of_the_same_keys_are_written_exactly(notes, caplog):
    async with notes.edit("plan") as doc:
        doc["forms"] = Array([dict.fromkeys("qwerty"), dict.fromkeys("ytrewq")])
    assert encoded_keys("qwerty") + b"\x76\6" + encoded_keys("ytrewq") in await last_change(notes)
    async with notes.edit("plan") as doc:
        doc.get("forms", type=Array).append(doc["forms"][0] | {"new": 1})
    assert not caplog.messages


@pytest.mark.parametrize(
    ("update", "rewrite", "value"),
    [
        (embed(JSON), lambda text, _: text.insert_embed(0, text.diff()[0][0]), JSON),
        (
            b"\1\2\7\0\6\1\4text\1l%c%b\x84\7\0\2ab\0" % (len(JSON), JSON),
            lambda text, _: text.insert(1, "plain", {}),
            JSON,
        ),
        (b"\1\1\7\0\x29\1\1m\1k%b\0" % SUBDOCUMENT, lambda _, pages: pages.update({"n": pages.pop("k")}), SUBDOCUMENT),
    ],
    ids=["embed", "divided format", "moved subdocument"],
)
async def test_a_value_that_python_exports_or_writes_again_stays_as_it_was(notes, update, rewrite, value):
    await take(notes, update)
    assert (await notes.read("plan")).get_update() == update
    async with notes.edit("plan") as doc:
        rewrite(doc.get("text", type=Text), doc.get("m", type=Map))
    assert value in await last_change(notes)


async def test_an_embed_may_be_a_str(notes, caplog):
    async with notes.edit("plan") as doc:
        doc["text"] = text = Text("üü")
        text.insert_embed(0, "image")
        text.insert(3, "x")
    assert not caplog.messages


@pytest.mark.parametrize("other", [("a😀x", 1), ("a😀b", 2)], ids=["text", "value"])
async def test_only_another_template_with_the_same_id_is_refused(notes, other):
    async def take_template(text, value):
        template = Doc({"text": Text(text), "list": Array([0, dict.fromkeys("qwerty", value)])}, client_id=1)
        await take(notes, template.get_update())
        await take(notes, b"\0\1\1\1\0\2")

    for _ in range(2):
        await take_template("a😀b", 1)
    with pytest.raises(DocumentError, match="its own client id"):
        await take_template(*other)


def test_a_document_of_the_program_is_not_checked():
    doc = Doc({"text": Text("üü"), "card": Map({"title": Text("milk")})})
    doc["text"].insert_embed(index=0, value=float("nan"))
    doc["text"].insert(2, "x")
    doc["card"]["title"] += "!"


def template_with(name="text", key="title", bold=True, image="a.png", value="ab"):
    doc = Doc({name: (text := Text("milk")), "card": Map({key: value})}, client_id=1)
    text.format(0, 2, {"bold": bold})
    text.insert_embed(4, {"image": image, "width": 1})
    return doc.get_update()


@pytest.mark.parametrize("other", [{"name": "body"}, {"key": "head"}, {"bold": 2}, {"image": "b.png"}, {"value": "ba"}])
async def test_any_difference_of_two_templates_with_one_id_is_refused(notes, other):
    for _ in range(2):
        await take(notes, template_with())
    with pytest.raises(DocumentError, match="its own client id"):
        await take(notes, template_with(**other))


async def test_keys_that_have_two_orders_are_read(notes, caplog):
    keys = ["a", "b"]
    async with notes.edit("plan") as doc:
        doc["forms"] = Array([dict.fromkeys(keys), dict.fromkeys(reversed(keys))])
    assert (await notes.read("plan")).get("forms", type=Array).to_py() == [dict.fromkeys(keys)] * 2
    assert not caplog.messages


async def with_tasks(notes):
    async with notes.edit("plan") as doc:
        doc["form"] = Map({"tasks": Array([Map({"title": "b"}), Map({"title": "a"})]), "note": Text("abc")})
        doc["page"] = XmlFragment([XmlElement("p", {}, ["one"]), XmlElement("p", {}, ["two"])])


def sort_tasks(form, page):
    tasks = sorted(form["tasks"], key=lambda each: each["title"])
    form["tasks"].clear()
    form["tasks"].extend([Map(each.to_py()) for each in tasks])


def rename(form, page):
    note = form["note"]
    del form["note"]
    form["text"] = Text(str(note))


def refill(form, page):
    note = form["note"]
    form.doc.get("form", type=Map)["note"] = Text()
    form["note"].insert(0, str(note).upper())


def change_after_the_parent_is_replaced(form, page):
    task = form["tasks"][-1]
    form["tasks"] = Array([Map({"title": "c"})])
    task["done"] = True


def change_what_was_just_inserted(form, page):
    form["tasks"].insert(0, task := Map())
    del form["tasks"][0]
    task["done"] = True


def move_a_paragraph(form, page):
    text = page.children[0].children[0]
    del page.children[0]
    page.children.append(XmlElement("p", {}, [str(text)]))


def move_an_embed(form, page):
    form["note"].insert_embed(0, Map({"image": "a.png"}), attrs={"wide": True})
    picture = form["note"].diff()[0][0]
    form["note"][:1] = "x"
    form["note"].insert_embed(2, Map(picture.to_py()))


def move_an_embed_of_xml(form, page):
    text = page.children[0].children[0]
    text.insert_embed(0, XmlText())
    text.insert_embed(0, link := XmlText("here"))
    del text[0]
    text.insert(2, str(link))


def copy_after_an_undo(form, page):
    history = UndoManager(scopes=[form])
    form["draft"] = draft = Text("abc")
    history.undo()
    form["kept"] = str(draft)


def change_after_an_import(form, page):
    note, other = form["note"], Doc()
    other.apply_update(form.doc.get_update())
    del other.get("form", type=Map)["note"]
    form.doc.apply_update(other.get_update())
    note.insert(0, "x")


@pytest.mark.parametrize(
    "change",
    [
        sort_tasks,
        rename,
        refill,
        change_after_the_parent_is_replaced,
        change_what_was_just_inserted,
        move_a_paragraph,
        move_an_embed,
        move_an_embed_of_xml,
        copy_after_an_undo,
        change_after_an_import,
    ],
)
async def test_the_use_of_a_removed_type_stores_nothing(notes, change):
    await with_tasks(notes)
    before = await last_change(notes)
    with pytest.raises(DocumentError, match="was removed from the document"):
        async with notes.edit("plan") as doc:
            change(doc.get("form", type=Map), doc.get("page", type=XmlFragment))
    assert await last_change(notes) == before


async def test_an_emptied_type_stays_usable_while_its_neighbours_are_removed(notes):
    await with_tasks(notes)
    async with notes.edit("plan") as doc:
        form, page = doc.get("form", type=Map), doc.get("page", type=XmlFragment)
        task, note, text = form["tasks"][1], form["note"], page.children[1].children[0]
        for same in form["tasks"][1], form["note"], page.children[1].children[0]:
            same.clear()
        del form["tasks"][0], page.children[0]
        task["title"] = "c"
        note.insert(0, "d")
        text.insert(0, "e")
    doc = await notes.read("plan")
    assert doc.get("form", type=Map).to_py() == {"tasks": [{"title": "c"}], "note": "d"}
    assert str(doc.get("page", type=XmlFragment)) == "<p>e</p>"


async def test_an_empty_embed_can_be_changed_after_a_deletion(notes, caplog):
    async with notes.edit("plan") as doc:
        text = doc.get("text", type=Text)
        text += "ab"
        for each in (filled := Map({"n": 1}), empty := Map()):
            text.insert_embed(2, each)
        del text[0]
        filled["n"] = 2
        empty["n"] = 3
    pieces = (await notes.read("plan")).get("text", type=Text).diff()
    assert [piece["n"] for piece, _ in pieces[1:]] == [3, 2]
    assert not caplog.messages


async def test_a_change_to_a_removed_type_of_a_copy_reaches_no_other_type(notes):
    await with_tasks(notes)
    for _ in range(20):  # pycrdt would write to freed memory, with any result
        copy = await notes.read("plan")
        form = copy.get("form", type=Map)
        task = form["tasks"][0]
        del form["tasks"], form["note"]
        form["other"] = Map({str(index): Map() for index in range(9)})
        task["done"] = True
        (other := Doc()).apply_update(update := copy.get_update())
        assert other.get("form", type=Map).to_py() == {"other": {str(index): {} for index in range(9)}}
        assert b"abc" not in update


async def test_an_assignment_to_a_root_that_replaces_nothing_is_refused(notes, caplog):
    async with notes.edit("plan") as doc:
        doc["text"] = Text("a")
        doc["text"] += "b"
        doc["text"] = Text()
        doc["form"] = Map({"city": "Oslo"})
        doc["form"] = Map({"city": "Rome"})
    assert (await text_of(notes), caplog.text) == ("ab", "")
    with pytest.raises(DocumentError, match="already in a document"):
        async with notes.edit("plan") as doc:
            doc["text"] = Doc({"text": Text("xy")})["text"]
    with pytest.raises(DocumentError, match="keep the old content"):
        async with notes.edit("plan") as doc:
            doc["text"] = Text("c")
    assert await text_of(notes) == "ab"
    async with notes.edit("plan") as doc:
        doc.get("text", type=Text).clear()
        doc["text"] = Text("c")
    assert await text_of(notes) == "c"


async def test_an_observer_reads_types_while_others_are_removed(notes):
    await with_tasks(notes)
    seen = []
    async with notes.edit("plan") as doc:
        tasks, page = doc.get("form", type=Map)["tasks"], doc.get("page", type=XmlFragment)
        tasks.append(task := Map())
        empty = page.children.append(XmlElement("p"))
        tasks.observe(lambda _: seen.append((tasks.to_py(), len(task), len(empty.children))))
        del tasks[0]
        del tasks[0]
    assert seen == [([{"title": "a"}, {}], 0, 0), ([{}], 0, 0)]


async def test_a_root_is_not_assigned_to_another_of_the_same_length(notes):
    async with notes.edit("plan") as doc:
        doc["old"], doc["new"] = Text("ab"), Text("cd")
    with pytest.raises(DocumentError, match="already in a document"):
        async with notes.edit("plan") as doc:
            doc["new"] = doc.get("old", type=Text)


ROOTS = {
    "text": (Text, lambda root: root.insert(0, "abc")),
    "picture": (Text, lambda root: root.insert_embed(0, {"image": "a.png"})),
    "numbers": (Array, lambda root: root.extend([1, 2])),
    "words": (Array, lambda root: root.append("abc")),
    "tasks": (Array, lambda root: root.append(Map({"title": "a"}))),
    "form": (Map, lambda root: root.update({"city": "Oslo"})),
    "page": (XmlFragment, lambda root: root.children.append(XmlElement("p", {}, [XmlText("one")]))),
}


@pytest.mark.parametrize("opened", [Text, Array, Map, XmlFragment])
@pytest.mark.parametrize("content", ROOTS)
async def test_a_root_that_is_opened_as_another_type_is_refused_or_gets_one_warning(notes, caplog, content, opened):
    key, (kind, fill) = uuid4().hex, ROOTS[content]
    async with notes.edit("plan") as doc:
        fill(doc.get(key, type=kind))
    if opened is not kind and content in ("text", "numbers", "words", "page"):  # only one type can have these
        with pytest.raises(DocumentError, match=f"type={kind.__name__}"):
            async with notes.edit("plan") as doc:
                doc.get(key, type=opened)
    else:
        async with notes.edit("plan") as doc:
            doc.get(key, type=opened)
            assert type(doc[key]) is opened
        assert len(caplog.messages) == (opened is not kind)
    (await notes.read("plan")).get(key, type=opened)
    assert [f"type={kind.__name__})" in message for message in caplog.messages] == [True] * (opened is not kind)


@pytest.mark.slow
def test_importing_documents_leaves_pycrdt_unchanged():
    members = "[dict(vars(each)) for each in vars(pycrdt).values() if isinstance(each, type)]"
    program = f"import pycrdt; old = {members}; from calliope.web.documents import Documents; assert old == {members}"
    subprocess.run([sys.executable, "-c", program], check=True)
