"""Random changes to nested values through `update` do what they do to plain values, or raise and change nothing."""

import copy
import random

import pytest

from crdts import LWWMap, LWWRegister, ORList, ORMap
from replication import Node

KEYS = "abc"


def random_value(rng, depth=2):
    kind = rng.randrange(3) if depth else 0
    if kind == 0:
        return rng.choice([0, 1, True, 2.0, "x", None])
    items = [random_value(rng, depth - 1) for _ in range(rng.randrange(3))]
    return items if kind == 1 else dict(zip(KEYS, items, strict=False))


def change_inside(rng, value):
    """Change a list or dictionary in place, at any depth."""
    if not isinstance(value, (list, dict)):
        return
    places = sorted(value) if isinstance(value, dict) else range(len(value))
    kind = rng.randrange(4)
    if places and kind < 3:
        place = rng.choice(places)
        if kind == 0:
            del value[place]
        elif kind == 1:
            value[place] = random_value(rng)
        else:
            change_inside(rng, value[place])
    elif isinstance(value, list):
        value.append(random_value(rng))
    else:
        value[rng.choice(KEYS)] = random_value(rng)


def change_form(rng, form):
    """Change an `LWWMap` or a dictionary with the same statements."""
    for _ in range(rng.randrange(1, 4)):
        key, kind = rng.choice(KEYS), rng.randrange(8)
        read = rng.choice([form.get, lambda key: dict(form.items()).get(key)])
        if kind == 0:
            change_inside(rng, read(key))
        elif kind == 1:
            change_inside(rng, form.setdefault(key, []))
        elif kind == 2:
            form[key] = value = random_value(rng)
            change_inside(rng, value)
        elif kind == 3:
            value = form.pop(key, None)
            change_inside(rng, value)
            form[rng.choice(KEYS)] = value
        elif kind == 4:
            form[key] = copy.deepcopy(read(rng.choice(KEYS)))
        else:
            value = read(key)
            change_inside(rng, value)
            form[key] = value if kind < 7 else copy.deepcopy(value)


def fill(root):
    root.update("form", LWWMap, lambda _: None)
    root.update("rows", ORList, lambda rows: rows.append(LWWMap, lambda _: None))
    root.update("cell", LWWRegister, lambda cell: cell.assign([]))


def change(seed, root):
    """Change an `ORMap` or a dictionary."""
    rng, is_plain = random.Random(seed), isinstance(root, dict)
    kind = rng.randrange(5)
    if kind == 0:
        change_inside(rng, rng.choice([root["form"], root["rows"][0], root["cell"]]))
    elif kind == 1:
        value = root["cell"]
        change_inside(rng, value)
        if not is_plain:
            root.update("cell", LWWRegister, lambda cell: cell.assign(value))
    elif is_plain:
        change_form(rng, root["rows"][0] if kind == 2 else root["form"])
    elif kind == 2:
        root.update("rows", ORList, lambda rows: rows.update(0, LWWMap, lambda row: change_form(rng, row)))
    else:
        root.update("form", LWWMap, lambda form: change_form(rng, form))


def exactly(value):
    if isinstance(value, dict):
        return {key: exactly(item) for key, item in value.items()}
    return list(map(exactly, value)) if isinstance(value, list) else repr(value)


async def update(replicator, seed):
    if seed % 2:
        await replicator.update("k", ORMap, lambda root: change(seed, root))
    else:
        value = await replicator.get("k", ORMap)
        change(seed, value)
        await replicator.update("k", value)


@pytest.mark.anyio
@pytest.mark.parametrize("run", range(20))
async def test_an_update_does_what_python_does_or_raises_and_changes_nothing(run):
    plain, stored = {"form": {}, "rows": [{}], "cell": []}, 0
    async with Node.open("memory://", replica_id="a") as node:
        await node.replicator.update("k", ORMap, fill)
        for seed in range(run * 40, run * 40 + 40):
            try:
                await update(node.replicator, seed)
            except TypeError as error:
                assert "the change is not stored" in str(error)  # noqa: PT017 - either outcome is right
            else:
                change(seed, plain)
                stored += 1
            assert exactly((await node.replicator.get("k", ORMap)).value) == exactly(plain), seed
    assert stored > 15
