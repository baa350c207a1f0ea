"""Restoring a version of a Yjs document. Most of the time goes into checking the result."""

from functools import partial
from itertools import count

import pycrdt

from benchmarks.interfaces.measuring import Comparison, expect
from calliope import Journal
from calliope.web.documents import Documents


def fill_board(size, doc):
    cards = doc.get("cards", type=pycrdt.Array)
    cards.extend([pycrdt.Map({"title": f"card {each}", "votes": 0, "done": False}) for each in range(size)])


def edit_board(number, doc):
    cards = doc.get("cards", type=pycrdt.Array)
    for index in range(10):
        cards[(index * 37 + number) % len(cards)]["votes"] = number + 1
    del cards[number]


def read_board(doc):
    return doc.get("cards", type=pycrdt.Array).to_py()


async def restoring(size, scene):
    documents = Documents(await scene.stack.enter_async_context(Journal.open(scene.folder / "notes.db")))
    await scene.stack.enter_async_context(documents.running())
    size, numbers, plain = scene.count(size, 50), count(), pycrdt.Doc()
    fill_board(size, plain)
    state = plain.get_update()
    async with documents.edit("board") as doc:
        fill_board(size, doc)

    async def call(watch):
        async with documents.edit("board") as doc:
            edit_board(next(numbers), doc)
        version, wanted = await documents.save_version("board", "good"), read_board(await documents.read("board"))
        async with documents.edit("board") as doc:
            edit_board(next(numbers), doc)
        with watch():
            await documents.restore("board", version)
        expect(read_board(await documents.read("board")), wanted, "the restored content")

    async def floor(watch):
        for number in range(5):
            with watch():
                (doc := pycrdt.Doc()).apply_update(state)
                before = doc.get_state()
                edit_board(number, doc)
                doc.get_update(before)
        expect(read_board(doc) == read_board(plain), False, "whether the edit has changed nothing")

    return call, floor


COMPARISONS = [
    Comparison("yjs_restore", "Restoring a board of cards", "load and edit in pycrdt", 300, partial(restoring, 1000)),
]
