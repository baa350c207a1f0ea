"""Undo, cursors and Python's statements with the keys of a node."""

from datetime import date

import anyio
import pytest

from calliope.errors import StorageError, StorageFullError
from crdts import CrdtError, LWWMap, Text, UndoHistory
from replication import KeyHistory, QuorumTimeoutError
from tests.unit.replication.keys.replicators import Peers, exchange, new_store, running, two_replicas, value_of

pytestmark = pytest.mark.anyio


def typing(letters: str):
    return lambda text: text.insert(len(text), letters)


async def test_each_history_takes_back_only_its_own_steps():
    async with two_replicas() as (a, b):
        ana, amy = (KeyHistory(a.replicator, "note", Text) for _ in range(2))
        await ana.update(typing("ana "))
        await amy.update(typing("amy "))
        await exchange(a, b)
        await b.replicator.update("note", Text, typing("ben"))
        await exchange(a, b)
        await a.replicator._machinery.use_log("a~02")
        assert [await ana.undo(), await ana.undo()] == [True, False]
        await exchange(a, b)
        assert await value_of(b, "note", Text) == "amy ben"
        assert await ana.redo()
        assert await value_of(a, "note", Text) == "ana amy ben"


async def test_a_step_that_was_not_written_does_not_undo_the_change_that_got_its_number():
    async with running() as a:
        history = KeyHistory(a.replicator, "note", Text)
        await history.update(typing("a"))
        a.store.error = StorageFullError("full")
        for call in (history.undo, lambda: history.update(typing("b"))):
            with pytest.raises(StorageFullError):
                await call()
        a.store.error = None
        await a.replicator.update("note", Text, typing("b"))
        assert await history.undo()
        assert await value_of(a, "note", Text) == "b"


@pytest.mark.slow
async def test_an_unknown_outcome_ends_the_history():
    async with running() as a:
        history = KeyHistory(a.replicator, "note", Text)
        await history.update(typing("a"))
        a.store.gate = anyio.Event()
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(history.update, typing("b"))
            await anyio.wait_all_tasks_blocked()
            tasks.cancel_scope.cancel()
        a.store.gate.set()
        assert not history.can_undo
        await history.update(typing("c"))
        a.store.loses_replies = True
        with pytest.raises(StorageError):
            await history.undo()
        assert (history.can_undo, history.can_redo) == (False, False)


async def test_a_step_that_misses_its_quorum_can_be_undone():
    store, peer = await new_store(), await new_store("b~01")
    peers = Peers(store, peer)
    peers.silent.append(peer)
    async with running(store, agreement=peers) as a:
        history = KeyHistory(a.replicator, "note", Text)
        with pytest.raises(QuorumTimeoutError):
            await history.update(typing("a"), replicas=2)
        assert await history.undo()
        assert await value_of(a, "note", Text) == ""


async def test_changes_that_may_get_new_numbers_have_no_history_and_no_cursor():
    async with running() as a:
        text = await a.replicator.get("note", Text)
        with pytest.raises(TypeError, match="KeyHistory"):
            UndoHistory(text)
        text.insert(0, "ab")
        with pytest.raises(CrdtError, match="`update` first"):
            text.cursor(1)
        await a.replicator.update("note", text)
        cursor = text.cursor(1)
        await a.replicator.update("note", Text, lambda text: text.insert(0, "xyz"))
        assert (await a.replicator.get("note", Text)).index_of(cursor) == 4


async def test_statements_on_a_value_from_get_reach_another_replica():
    async with two_replicas() as (a, b):
        form = await a.replicator.get("form", LWWMap)
        form |= {"due": date(2026, 3, 2), "draft": True}
        del form["draft"]
        await a.replicator.update("form", form)
        await exchange(a, b)
        assert await value_of(b, "form", LWWMap) == {"due": date(2026, 3, 2)}
