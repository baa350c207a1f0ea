"""`Annotated[A | B, …]`, as programs with pydantic declare their events, is taken wherever a union of events is."""

from typing import Annotated, Literal

import anyio
import pydantic
import pytest

from calliope import Query
from calliope.domain import Decider, InMemory, Projection, Receptor, Repository, Send
from calliope.inspection import check_code

pytestmark = pytest.mark.anyio


class Opened(pydantic.BaseModel):
    kind: Literal["opened"] = "opened"


class Closed(pydantic.BaseModel):
    kind: Literal["closed"] = "closed"


type Alias = Annotated[Opened | Closed, pydantic.Field(discriminator="kind")]

EVENTS = [Opened(), Closed()]


@pytest.fixture(
    params=[Alias, Alias.__value__, Annotated[Opened | Closed, {}], Annotated[Opened, {}] | Closed],
    ids=["alias", "discriminated", "without a hash", "member"],
)
def event_type(request):
    return request.param


async def test_streams_and_queries_take_it(memory_journal, event_type):
    await memory_journal.event_stream("ticket", event_type).persist(EVENTS)
    assert await memory_journal.event_stream("ticket", Opened | Closed).query().run_collect() == EVENTS
    for options in ({"types": event_type}, {"event_type": event_type}):
        assert [each.data for each in await memory_journal.records(**options).run_collect()] == EVENTS
    replicated = memory_journal.replicated_event_stream("shared", event_type, replica_id="a", follows="journal")
    await replicated.persist(EVENTS)
    assert await replicated.query().run_collect() == EVENTS
    assert Query(types=event_type).matches(Closed())
    assert await check_code(memory_journal, event_type)


async def test_repositories_projections_and_receptors_take_it(memory_journal, event_type):
    tickets = Repository(memory_journal, Decider(0, lambda command, _: command, lambda n, _: n + 1), event_type)
    for each in EVENTS:
        await tickets.execute("ticket", each)
    assert (await tickets.load("ticket")).state == len(EVENTS)
    projection = Projection("all", memory_journal, target := InMemory(list))
    projection.on(event_type)(lambda record, view: view.append(record.data))
    delivered, done = [], anyio.Event()

    async def deliver(stream_id, command, /, *, command_id):
        delivered.append(command)
        if len(delivered) == len(EVENTS):
            done.set()

    options = {"events": event_type, "commands": event_type, "deliver": deliver}
    receptor = Receptor(memory_journal, "echo", lambda record: Send(record.data, to="x"), **options)
    with anyio.fail_after(30):
        async with receptor.running():
            await done.wait()
        await projection.catch_up()
    assert delivered == target.view == EVENTS


async def test_an_annotation_that_is_written_anew_in_each_call_gets_no_further_codec(memory_journal):
    written = [Annotated[Opened | Closed, pydantic.Field(discriminator="kind")] for _ in range(2)]
    assert len({memory_journal.event_stream("ticket", each)._codec for each in written}) == 1


async def test_it_does_not_make_an_event_of_another_type(memory_journal):
    with pytest.raises(TypeError, match="an event type is a dataclass"):
        memory_journal.event_stream("ticket", Annotated[int, "count"])
