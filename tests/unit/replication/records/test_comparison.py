"""`calliope compare` names the keys with the same changes and different values, and no others."""

import sys
from contextlib import asynccontextmanager, chdir
from functools import partial
from random import Random

import anyio
import pytest
from click.testing import CliRunner

from calliope import Journal
from crdts import Crdt, GCounter, LWWRegister, ORSet, Text
from replication import Node
from replication.commands.application import application
from replication.commands.output.differences import first_difference
from replication.records.inspection import journal_keys
from replication.records.inspection.comparison import compared_keys
from replication.transports.memory import MemoryNetwork

pytestmark = [pytest.mark.slow]
on_asyncio = pytest.mark.event_loops("asyncio")


class LastArrival(Crdt, type_name="tests.LastArrival"):
    """A faulty type: the operation that arrives last wins."""

    __slots__ = ("_text",)
    _actions = {"set": lambda _: None}  # noqa: RUF012 - as in the base class

    def set(self, text):
        return self._prepare("set", text)

    @property
    def value(self):
        return self._text

    def _bottom(self):
        self._text = ""

    def _effect(self, action, argument, operation):
        self._text = argument

    def _join(self, other, join):
        self._text = other._text

    def _dump(self, encoder):
        return self._text

    def _load(self, plain, decoder):
        self._text = plain


class Opaque(LWWRegister, type_name="tests.Opaque"):
    """A correct type whose values never equal each other."""

    __slots__ = ()

    @property
    def value(self):
        return object()


@asynccontextmanager
async def two_nodes(folder):
    """Yield two nodes that are not connected yet."""
    async with MemoryNetwork() as network:

        def node(name):
            transport = network.transport(name, address=name)
            return Node.open(folder / f"{name}.db", replica_id=name, transport=transport, durability="relaxed")

        async with node("a") as a, node("b") as b:
            yield a, b


async def sync(a, b):
    b.add_peer("a")
    for node in (a, b):
        await node.wait_until_held(2, timeout=60)


async def command(folder, *arguments):
    def run():
        with chdir(folder):
            return CliRunner().invoke(application, arguments, catch_exceptions=False)

    return await anyio.to_thread.run_sync(run)


async def outcomes(first, second):
    return {each.key: each.outcome async for each in compared_keys(first, second)}


@pytest.mark.anyio
@on_asyncio
async def test_only_a_key_with_the_same_changes_and_different_values_is_named(tmp_path):
    async with two_nodes(tmp_path) as (a, b):
        await a.replicator.update("door\x1b", LastArrival, lambda door: door.set("open"))
        await b.replicator.update("door\x1b", LastArrival, lambda door: door.set("locked"))
        await a.replicator.update("opaque", Opaque, lambda register: register.assign(1))
        await a.replicator.update("visits", GCounter, GCounter.increment)
        await a.replicator.expire("visits", 1e6)  # the key with the times of expiry is not counted
        await sync(a, b)
    async with Node.open(tmp_path / "a.db", replica_id="a", durability="relaxed") as a:
        await a.replicator.update("visits", GCounter, GCounter.increment)
        await a.replicator.update("new", GCounter, GCounter.increment)
    assert (await command(tmp_path, "backup", "b.db", "saved")).exit_code == 0
    before = {file: file.read_bytes() for file in tmp_path.rglob("*") if file.is_file()}

    for second in ("b.db", "saved"):
        result = await command(tmp_path, "compare", "a.db", second)
        assert result.exit_code == 1
        assert result.stdout.splitlines() == [
            (
                "'door\\x1b' has the same changes, but its tests.LastArrival's value is 'locked' in the first journal, "
                "and 'open' in the second"
            ),
            "4 keys: 1 equal, 1 different, 2 behind, 0 unreadable",
        ]
    assert (await command(tmp_path, "compare", "b.db", "saved")).exit_code == 0
    assert {file: file.read_bytes() for file in tmp_path.rglob("*") if file.is_file()} == before


@pytest.mark.anyio
@on_asyncio
async def test_running_replicas_that_delete_and_recreate_keys_never_differ(tmp_path, monkeypatch):
    monkeypatch.setattr(journal_keys, "PAGE_VALUES", 2)
    random = Random(1)
    async with two_nodes(tmp_path) as nodes:
        await sync(*nodes)
        readers = [Journal.open(tmp_path / name, read_only=True) for name in ("a.db", "b.db")]
        async with readers[0], readers[1]:
            for step in range(60):
                keys, number = random.choice(nodes).replicator, random.randrange(3)
                changes = [
                    partial(keys.update, f"set {number}", ORSet, lambda cart, step=step: cart.add(step)),
                    partial(keys.update, f"text {number}", Text, lambda text, step=step: text.insert(0, str(step))),
                    partial(keys.delete, f"set {number}"),
                    keys.checkpoint,
                ]
                await random.choice(changes)()
                assert set((await outcomes(*readers)).values()) <= {"equal", "behind"}
            await sync(*nodes)
    async with Journal.open(tmp_path / "a.db") as first, Journal.open(tmp_path / "b.db") as second:
        found = await outcomes(first, second)
    assert [found[f"text {number}"] for number in range(3)] == ["equal"] * 3


@pytest.mark.anyio
@on_asyncio
@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["a.db", "missing.db"], "there is no journal missing.db"),
        (["a.db", "a.db", "--import", "no_such_types"], "cannot import 'no_such_types'"),
        (["a.db", "a.db", "--import", "failing_types"], "ZeroDivisionError"),
    ],
)
async def test_trouble_has_another_exit_code_than_a_difference(tmp_path, monkeypatch, arguments, message):
    monkeypatch.setattr(sys, "path", [str(tmp_path), *sys.path])
    (tmp_path / "failing_types.py").write_text("1 / 0")
    async with Journal.open(tmp_path / "a.db"):
        pass
    result = await command(tmp_path, "compare", *arguments)
    assert (result.exit_code, message in result.stderr) == (2, True)


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        ({"a": [0] * 999 + [1]}, {"a": [0] * 999 + [2]}, ("value['a'][999]", "1", "2")),
        ({"a": 1}, {"a": 1, "b": 2}, ("value['b']", "missing", "2")),
        ([1, 2], [1], ("value[1:]", "[2]", "[]")),
        ({*range(999), "a"}, frozenset(range(999)), ("value without the common elements", "['a']", "[]")),
        ("x" * 999 + "a", "x" * 999 + "b", ("value[979:]", repr("x" * 20 + "a"), repr("x" * 20 + "b"))),
    ],
    ids=["nested", "key", "length", "set", "text"],
)
def test_the_difference_of_two_large_values_is_shown(one, other, expected):
    assert first_difference(one, other) == expected
