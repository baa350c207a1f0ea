"""Each option of `update` has the same effect on a node, in a worker of a shared node, and over HTTP.

A new option needs one function in `EFFECTS`, which then runs through every entrance.
"""

import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple

import anyio
import pytest

from calliope.stores.memory import MemoryStore
from crdts import GCounter
from replication import ReplicationError, Replicator, RequestId
from replication.asgi import SharedNode, SharedReplicator
from replication.asgi.key_calls import KeyCalls, update_call
from replication.engine import agreement
from replication.keys.writes.write import Write
from tests.helpers.waiting import until
from tests.unit.replication.http_api.http_nodes import api

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

KEY = "visits"


class Entrance(NamedTuple):
    """One way to update the counter `KEY` of a node that has no peers. The counter begins at 1.

    Attributes:
        keys: reads the keys of that node.
        increment: takes options of `update`, and adds 1. It returns the message of a refusal, or "".
    """

    keys: Replicator | SharedReplicator
    increment: Callable[..., Awaitable[str]]

    async def value(self) -> int:
        return (await self.keys.get(KEY, GCounter)).value


# The effects of the options.


async def waits_for_replicas(entrance: Entrance) -> None:
    assert await entrance.increment(replicas=1) == ""
    assert "1 of the required 2 replicas" in await entrance.increment(replicas=2, timeout=0.01)
    assert await entrance.value() == 3


async def limits_the_wait(entrance: Entrance) -> None:
    seconds_left = []

    async def acknowledged(_self, _log_id, _number, _replicas, deadline):
        seconds_left.append(deadline - anyio.current_time())
        raise ReplicationError("no answer")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(agreement.CoreAgreement, "_acknowledged", acknowledged)
        assert await entrance.increment(replicas=2, timeout=60) == "no answer"
    assert 5 < seconds_left[0] <= 60  # the default is 5


async def counts_a_repetition_once(entrance: Entrance) -> None:
    for request_id in ("first", "first", "second", "first"):
        assert await entrance.increment(request_id=request_id) == ""
    assert await entrance.value() == 3


async def sets_the_expiry_time(entrance: Entrance) -> None:
    began, period = datetime.now(UTC), timedelta(days=2)
    assert await entrance.increment(expires_after=period.total_seconds()) == ""
    assert began - timedelta(seconds=1) <= await entrance.keys.expiry(KEY) - period <= datetime.now(UTC)
    assert await entrance.increment(expires_after=0) == ""
    assert await entrance.keys.find(KEY) is None


EFFECTS = {
    "replicas": waits_for_replicas,
    "timeout": limits_the_wait,
    "request_id": counts_a_repetition_once,
    "expires_after": sets_the_expiry_time,
}

# The entrances.


async def refusal_of(update: Awaitable[object]) -> str:
    try:
        await update
    except Exception as error:
        return str(error) or repr(error)
    return ""


def by_function(keys: Replicator | SharedReplicator, **options: Any) -> Awaitable[str]:
    return refusal_of(keys.update(KEY, GCounter, GCounter.increment, **options))


async def by_value(keys: Replicator, **options: Any) -> str:
    value = await keys.get(KEY, GCounter)
    value.increment()
    return await refusal_of(keys.update(KEY, value, **options))


@asynccontextmanager
async def on_a_node(increment: Callable[..., Awaitable[str]]) -> AsyncIterator[Entrance]:
    async with api() as served:
        yield Entrance(served.node.replicator, partial(increment, served.node.replicator))


@asynccontextmanager
async def in_a_worker() -> AsyncIterator[Entrance]:
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(tempfile, "tempdir", folder)  # for the socket, whose path must be short
        shared = SharedNode(Path(folder, "shop.db"), replica_id="web")
        async with shared.running():
            yield Entrance(shared.replicator, partial(by_function, shared.replicator))


@asynccontextmanager
async def over_http(*, is_observed: bool = False, is_conditional: bool = False) -> AsyncIterator[Entrance]:
    async def increment(**options: Any) -> str:
        version = (await served.client.get(f"/keys/{KEY}?type=GCounter")).headers["ETag"]
        body = {"type": "GCounter", "method": "increment", "observed": version if is_observed else None, **options}
        headers = {"If-Match": version} if is_conditional else {}
        response = await served.client.post(f"/keys/{KEY}", json=body, headers=headers)
        return (await response.json()).get("error", "")

    async with api() as served:
        yield Entrance(served.node.replicator, increment)


ENTRANCES = {
    "node, function": partial(on_a_node, by_function),
    "node, value": partial(on_a_node, by_value),
    "shared node": in_a_worker,
    "HTTP": over_http,
    "HTTP, observed": partial(over_http, is_observed=True),
    "HTTP, If-Match": partial(over_http, is_conditional=True),
    "HTTP, observed and If-Match": partial(over_http, is_observed=True, is_conditional=True),
}

_numbers = count()

COMPANIONS: dict[str, Callable[[], dict[str, Any]]] = {
    "alone": dict,
    "with a request id": lambda: {"request_id": f"request {next(_numbers)}"},
    "with a request id and a time": lambda: {"request_id": f"request {next(_numbers)}", "expires_after": 3600},
}
"""Other options of the same call. They choose other messages on a shared node."""


def test_each_option_has_an_effect_that_is_tested():
    assert EFFECTS.keys() == Write._field_defaults.keys(), "add a function for the new option to EFFECTS"


# One parameter, because a selection of the tests runs each value of a parameter, but not each combination.
@pytest.mark.slow
@pytest.mark.parametrize("case", [f"{option}: {entrance}" for option in EFFECTS for entrance in ENTRANCES])
async def test_an_option_has_its_effect_through_an_entrance(case):
    option, name = case.split(": ")
    for company, companions in COMPANIONS.items():
        async with ENTRANCES[name]() as entrance:
            await entrance.keys.update(KEY, GCounter, GCounter.increment)

            def increment(entrance=entrance, companions=companions, **options):
                return entrance.increment(**companions() | options)

            try:
                await EFFECTS[option](entrance._replace(increment=increment))
            except AssertionError as error:
                error.add_note(f"the option {option} fails through the entrance {name!r}, {company}")
                raise


@pytest.mark.parametrize("name", ["node, function", "shared node"])
async def test_an_update_without_a_change_waits_until_its_receipt_is_held(name):
    async with ENTRANCES[name]() as entrance:
        update = partial(entrance.keys.update, KEY, GCounter, lambda _: None, replicas=2, timeout=0.01)
        assert await refusal_of(update()) == ""
        assert "1 of the required 2 replicas" in await refusal_of(update(request_id="once"))


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, ("update", KEY, "GCounter", 1, 5.0, None)),
        (
            {"replicas": "all", "timeout": 2.0, "request_id": RequestId("a", age=1.0, content=b"x")},
            ("update", KEY, "GCounter", "all", 2.0, ("a", 1.0, b"x")),
        ),
        ({"expires_after": 0.0}, ("update with a time", KEY, "GCounter", 1, 5.0, None, 0.0)),
    ],
)
def test_a_worker_sends_the_messages_that_released_workers_read(options, message):
    assert update_call(Write(KEY, "GCounter", **options)) == message


CHANGES = {
    "update": lambda keys: keys.update(KEY, GCounter, GCounter.increment),
    "update with a time": lambda keys: keys.update(KEY, GCounter, GCounter.increment, expires_after=60),
    "delete": lambda keys: keys.delete(KEY),
    "expire": lambda keys: keys.expire(KEY, 60),
}


@pytest.mark.parametrize("name", CHANGES)
async def test_a_worker_that_stops_lets_a_change_finish(name, monkeypatch):
    commit_began, append = anyio.Event(), MemoryStore.append_operations

    async def append_during_the_stop(store, changes):
        commit_began.set()
        await until(lambda: calls._is_ending)
        return await append(store, changes)

    async def change():
        tokens.append(await CHANGES[name](SharedReplicator(lambda: socket, "worker")))  # it raises if it is cut off

    with tempfile.TemporaryDirectory() as folder, anyio.fail_after(60):
        async with api() as served, anyio.create_task_group() as tasks:
            socket, calls, tokens = Path(folder, "keys"), KeyCalls(served.node.replicator), []
            before = await served.node.replicator.update(KEY, GCounter, GCounter.increment)
            monkeypatch.setattr(MemoryStore, "append_operations", append_during_the_stop)
            async with calls.serving(socket):
                tasks.start_soon(change)
                await commit_began.wait()
    assert [token.number for token in tokens] == [before.number + 1]
