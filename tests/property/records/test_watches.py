"""After random edits on two nodes, the last result of each watch equals a fresh one, and a search equals a model."""

from functools import partial
from random import Random

import anyio
import pytest

from tests.unit.replication.records.devices import Inspection, pair

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

WORDS = {"Mühle": "muhle", "muh": "muh", "DAM": "dam", "dämme": "damme", "valve": "valve"}
TEXTS = ["muh", "dam m", "v"]
QUERIES = [
    "SELECT count(*), sum(visits) FROM sites",
    "SELECT s.site, sum(t.visits) FROM sites s LEFT JOIN things t USING (score) GROUP BY 1 ORDER BY 1",
    "SELECT id, unsynced('things', id) FROM things ORDER BY id",
]


def readers(records, sites):
    """Yield each watch, with the call that returns a fresh result."""
    for query in QUERIES:
        yield records.watch(query), partial(records.sql, query)
    for text in TEXTS:
        yield sites.watch_search(text, "score < 2", limit=3), partial(sites.search, text, "score < 2", limit=3)
    yield sites.watch("unsynced('sites', id)"), partial(sites.find, "unsynced('sites', id)")
    yield sites.watch_unsynced(), sites.unsynced


async def change(random, collection):
    chosen, text = str(random.randrange(6)), " ".join(random.sample([*WORDS], 2))
    if await collection.get(chosen) is None:
        await collection.insert(Inspection(text), id=chosen)
    elif random.random() < 0.25:
        await collection.delete(chosen)
    else:
        async with collection.edit(chosen) as record:
            setattr(record, *random.choice([("site", text), ("tags", {text}), ("score", random.randrange(3))]))
            record.visits += 1


def matches(record, text):
    words = [WORDS[word] for word in " ".join([record.site, *record.tags]).split()]
    return all(any(word.startswith(typed) for word in words) for typed in text.split())


@pytest.mark.parametrize("seed", range(4))
async def test_the_last_result_of_each_watch_equals_a_fresh_one(folder_in_memory, seed):
    random, last = Random(seed), {}

    async def follow(source, fresh):
        async for result in source:
            last[fresh] = result

    async def check():
        with anyio.fail_after(60):
            for fresh in last:
                while in_order(await fresh()) != in_order(last[fresh]):  # noqa: ASYNC110
                    await anyio.sleep(0.02)

    def in_order(result):
        return [*result.items()] if isinstance(result, dict) else result

    async with pair(folder_in_memory) as both, anyio.create_task_group() as tasks:
        sites = []
        for _, records, _ in (both.anna, both.ben):
            sites.append(await records.collection("sites", Inspection, search=["site", "tags"]))
            for source, fresh in readers(records, sites[-1]):
                last[fresh] = None
                tasks.start_soon(follow, source, fresh)
        for _ in range(3):
            both.cut()
            for _ in range(25):
                await change(random, random.choice([*sites, *sites, both.anna.things, both.ben.things]))
            await check()
            await both.meet()
            await check()
            for text in TEXTS:
                one, other = [[*await each.search(text)] for each in sites]
                assert one == other
                assert sorted(one) == [key for key, each in (await sites[0].find()).items() if matches(each, text)]
        tasks.cancel_scope.cancel()
