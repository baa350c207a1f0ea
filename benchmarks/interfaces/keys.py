"""Steps with undo on large keys, and the length of a large `LWWMap`."""

import asyncio
from functools import partial
from itertools import count
from operator import methodcaller

from benchmarks.interfaces.measuring import Comparison, Watch, expect
from benchmarks.interfaces.values import (
    ARTICLE,
    LISTED_CARDS,
    NAMED_CARDS,
    NOTE,
    OUTLINE,
    SETTINGS,
    Key,
)
from crdts import LWWMap
from replication import KeyHistory, Node


async def undo_sides(shape, size, scene, *, times_undo=False):
    """Five steps, then a change of somebody else, which must stay when the steps are taken back."""
    replicator = (
        await scene.stack.enter_async_context(Node.open(scene.folder / "node.db", replica_id="office"))
    ).replicator
    key, plain = [await Key(name, shape, scene.count(size, 10)).fill(replicator.update) for name in ("undone", "plain")]
    history = KeyHistory(replicator, key.name, key.type)

    async def with_history(watch):
        on_steps, on_undos = (Watch(), watch) if times_undo else (watch, Watch())
        changes = [key.change(stays=False) for _ in range(6)]
        await history.update(changes.pop())
        with on_steps(5):
            for change in changes:
                await history.update(change)
        await replicator.update(key.name, key.type, key.change(number=0))
        with on_undos(8):
            done = [await history.undo() for _ in range(6)] + [await history.redo(), await history.undo()]
        expect(done, [True] * 8, "what undo and redo return")
        key.check(await replicator.get(key.name, key.type), "the value after all undos")

    async def without(watch):
        changes = [plain.change() for _ in range(21)]
        await replicator.update(plain.name, plain.type, changes.pop(0))
        with watch(20):
            for change in changes:
                await replicator.update(plain.name, plain.type, change)
        plain.check(await replicator.get(plain.name, plain.type), "the value")

    return with_history, without


async def map_with_removals(shape, size, scene):
    size = scene.count(size, 30)
    replicator = (
        await scene.stack.enter_async_context(Node.open(scene.folder / "node.db", replica_id="office"))
    ).replicator
    key = await Key("map", shape, size).fill(replicator.update)
    for name in list(key.model)[:20]:
        await replicator.update(key.name, LWWMap, methodcaller("remove", name))
    return replicator, partial(replicator.update, key.name, LWWMap), size - 20


async def length_in_update(shape, size, scene):
    """Each update adds a key, and every other one removes one."""
    _, update, length = await map_with_removals(shape, size, scene)
    numbers = count()

    def change(length_of, lengths, value):
        value.assign(f"new-{(number := next(numbers))}", 0)
        if number % 2:
            value.remove(f"new-{number - 1}")
        lengths.append((number, length_of(value)))

    async def side(length_of, watch):
        lengths = []
        with watch(20):
            for _ in range(20):
                await update(partial(change, length_of, lengths))
        if length_of is len:
            expect(lengths, [(number, length + number // 2 + 1) for number, _ in lengths], "the lengths")

    return partial(side, len), partial(side, bool)


async def waiting_for_length(shape, size, waiter_count, scene):
    replicator, update, length = await map_with_removals(shape, size, scene)
    added = []

    async def side(predicate_for, watch):
        names = [f"new-{len(added) + number}" for number in range(5)]
        added.extend(names)
        predicate = predicate_for(length + len(added), names[-1])
        waiters = [asyncio.create_task(replicator.wait_until("map", predicate, 60)) for _ in range(waiter_count)]
        with watch(5):
            for name in names:
                await update(methodcaller("assign", name, 0))
            values = await asyncio.gather(*waiters)
        expect([names[-1] in value for value in values], [True] * waiter_count, "whether the waiters saw the last key")

    by_length = partial(side, lambda wanted, _: lambda value: len(value) >= wanted)
    return by_length, partial(side, lambda _, name: lambda value: name in value)


PLAIN = "an update without undo"

COMPARISONS = [
    Comparison("undo_step_settings", "A step in an LWWMap", PLAIN, 3.5, partial(undo_sides, SETTINGS, 4000)),
    Comparison("undo_step_map", "A step in an ORMap", PLAIN, 3.5, partial(undo_sides, NAMED_CARDS, 2000)),
    Comparison("undo_step_list", "A step in an ORList", PLAIN, 3.5, partial(undo_sides, LISTED_CARDS, 2000)),
    Comparison("undo_step_tree", "A step in a Tree", PLAIN, 3.5, partial(undo_sides, OUTLINE, 2000)),
    Comparison("undo_step_rich_text", "A step in a RichText", PLAIN, 3.5, partial(undo_sides, ARTICLE, 500)),
    # This one would get slower if the history copied a map with few parts.
    Comparison("undo_step_long_text", "A step in a map with one long text", PLAIN, 4, partial(undo_sides, NOTE, 3000)),
    Comparison(
        "undo_and_redo_map",
        "Undo and redo in an ORMap",
        PLAIN,
        3.5,
        partial(undo_sides, NAMED_CARDS, 2000, times_undo=True),
    ),
    Comparison(
        "len_in_update",
        "An update that calls len",
        "the update without len",
        1.5,
        partial(length_in_update, SETTINGS, 50_000),
    ),
    Comparison(
        "len_in_waiters",
        "An update with 50 waiters that call len",
        "waiters that use `in`",
        1.5,
        partial(waiting_for_length, SETTINGS, 4000, 50),
    ),
]
