"""A change that an `edit` block would not store raises: one in a plain list or dict, and one after the block."""

import pytest
from pycrdt import Array, Doc, Map, Text, UndoManager, XmlElement, XmlFragment, XmlText

from calliope import Journal
from calliope.web.documents import DocumentError, Documents

pytestmark = pytest.mark.anyio

NAN = float("nan")


def filled(doc):
    rows = Array([{"done": False}, {"done": False}, {"size": NAN}])
    doc["card"] = Map({"tags": ["b", "a"], "deep": {"sizes": [NAN], "raw": b"x"}, "rows": rows})
    doc["text"] = Text("abc")
    doc["body"] = XmlFragment([XmlElement("p", {}, [XmlText("abc")])])
    doc["body"].children[0].attributes["widths"] = [1]


@pytest.fixture
async def notes():
    async with Journal.open("memory://") as journal:
        notes = Documents(journal)
        async with notes.edit("plan") as doc:
            filled(doc)
        yield notes


def names_in(doc):
    card, body = doc.get("card", type=Map), doc.get("body", type=XmlFragment)
    names = {"doc": doc, "card": card, "rows": card["rows"], "text": doc.get("text", type=Text), "body": body}
    return globals() | names | {"element": body.children[0], "inner": body.children[0].children[0]}


async def run(notes, statements):
    async with notes.edit("plan") as doc:
        doc.get("text", type=Text).insert(0, "ran ")
        exec(statements, names_in(doc))


async def text_of(notes):
    return str((await notes.read("plan")).get("text", type=Text))


@pytest.mark.parametrize(
    "statements",
    [
        "card['tags'].append('c')",
        "card.get('tags').sort()",
        "card['deep']['sizes'].append(1)",
        "for row in rows: row['seen'] = True",
        "rows[1:2][0]['done'] = True",
        "rows[2]['done'] = True; rows.insert(0, 'heading')",
        "rows[0]['done'] = True; del rows[2]",
        "rows[0]['done'] = True; rows.insert(0, 'heading'); del rows[0]",
        "card['new'] = tags = []; tags.append('c')",
        "rows.append(row := {'cells': []}); row['cells'].append(1)",
        "element.attributes['widths'].append(2)",
        "card.to_py(); card['tags'].clear()",
    ],
)
async def test_a_change_in_place_is_refused_and_nothing_is_stored(notes, statements):
    with pytest.raises(DocumentError, match="changed in place"):
        await run(notes, statements)
    assert await text_of(notes) == "abc"


@pytest.mark.parametrize(
    "statements",
    [
        "card['deep']; [*rows]",
        "card['tags'] += ['c']",
        "(tags := card['tags']).append('c'); card['tags'] = sorted(tags)",
        "card.pop('tags').append('c')",
        "card.to_py()['tags'].sort(); rows.to_py()[0].clear()",
        "(row := rows[0])['done'] = True; rows[0] = dict(row)",
        "rows.pop(0)['done'] = True",
        "rows.append(Map()); rows[0]['done'] = True; rows.clear(); rows.append({'done': False})",
        "rows[0]['done'] = True; del rows[:1]",
        "rows[0]['done'] = True; del card['rows']",
        "row = {}\nfor row['number'] in range(3): rows.append(row)",
        "element.attributes['widths'] += [2]",
    ],
)
async def test_a_block_that_loses_nothing_is_stored(notes, statements, caplog):
    await run(notes, statements)
    assert (await text_of(notes), caplog.text) == ("ran abc", "")


@pytest.mark.parametrize(
    "statement",
    [
        *("text += 'd'", "text.insert(0, 'd')", "del text[0]", "text[0:1] = 'd'", "text.clear()"),
        *("text.insert_embed(0, {})", "text.format(0, 1, {'bold': True})"),
        *("card['new'] = 1", "card.pop('tags')", "card.update({'a': 1})", "card.clear()"),
        *("rows.append(1)", "rows[0] = 1", "rows.pop()", "rows.clear()"),
        *("body.children.append('d')", "del body.children[0]"),
        *("element.attributes['a'] = 'b'", "del element.attributes['widths']"),
        *("inner.insert(0, 'd')", "inner.insert_embed(0, {})", "inner.format(0, 1, {'bold': True})", "del inner[0]"),
        *("doc['new'] = Text('d')", "doc['new'] = Array([1])", "doc['new'] = XmlFragment(['d'])"),
        "doc.apply_update(Doc({'other': Text('d')}).get_update())",
        "manager.undo()",
    ],
)
async def test_each_change_after_the_block_raises_before_it_is_made(notes, statement):
    """This also pins the private method of pycrdt with which each change begins."""
    async with notes.edit("plan") as doc:
        names = names_in(doc)
        names["manager"] = UndoManager(scopes=[names["text"]])
        names["text"].insert(0, "ran ")
    before = doc.get_update()
    with pytest.raises(DocumentError, match="after its `edit` block"):
        exec(statement, names)
    assert doc.get_update() == before


async def test_after_its_block_a_copy_can_be_read_and_other_documents_changed(notes):
    async with notes.edit("plan") as doc:
        pass
    doc.apply_update(doc.get_update())
    assert (doc.get("card", type=Map)["tags"], str(doc.get("unknown", type=Text))) == (["b", "a"], "")
    for other in (await notes.read("plan"), Doc()):
        other.get("text", type=Text).insert(0, "a preview")
