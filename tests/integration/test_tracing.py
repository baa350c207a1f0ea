"""OpenTelemetry spans: one trace leads from a request to what other processes do because of it."""

import importlib
import sys

import anyio
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind

from calliope import ExpectedVersionError, Journal
from calliope.domain import Decider, InMemory, Projection, Receptor, Repository, Send
from calliope.runtime.tracing import Recording
from calliope.telemetry import trace_calls
from replication import Node
from tests.integration.tracing_service import Ordered
from tests.unit.replication.http_api.http_nodes import api, api_of

pytestmark = pytest.mark.anyio

TRACE_ID = "0af7651916cd43dd8448eb211c80319c"
TRACEPARENT = f"00-{TRACE_ID}-b7ad6b7169203331-01"
ORDER = {"type": "Ordered", "data": {"product": "lamp"}, "event_id": "request-1"}

on_asyncio = pytest.mark.event_loops("asyncio")  # aiohttp needs it


@pytest.fixture
def recorded(monkeypatch):
    """The finished spans, and a tracer of the program."""
    exporter, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(Recording, "recorder", None)
    trace_calls(provider)
    return exporter, provider.get_tracer("program")


@on_asyncio
async def test_a_request_and_the_view_of_another_process_have_one_trace(tmp_path, recorded):
    exporter, tracer = recorded
    orders = Decider(None, lambda command, state: command, lambda state, event: state)
    async with Node.open(tmp_path / "orders.db", replica_id="berlin") as node, api_of(node) as berlin:
        async with berlin.client.post("/streams/order-0/events", json=ORDER, headers={"traceparent": TRACEPARENT}):
            pass
        with tracer.start_as_current_span("POST /orders") as request:
            await Repository(node.journal, orders, Ordered).execute("order-1", Ordered("lamp"))
        await node.journal.event_stream("order-2", Ordered).persist(Ordered("chair"))
    command = [sys.executable, "-m", "tests.integration.tracing_service", str(tmp_path / "orders.db")]
    over_http, in_program, other = (await anyio.run_process(command)).stdout.decode().split()
    assert (over_http, in_program) == (TRACE_ID, format(request.get_span_context().trace_id, "032x"))
    assert other not in (over_http, in_program)
    names = {span.name for span in exporter.get_finished_spans() if span.context.trace_id == int(TRACE_ID, 16)}
    assert names == {"request", "persist"}


@on_asyncio
async def test_a_node_that_records_no_spans_passes_on_a_valid_trace():
    async with api() as berlin:

        async def metadata(stream_id, traceparent):
            path = f"/streams/{stream_id}/events"
            async with berlin.client.post(path, json=ORDER, headers={"traceparent": traceparent}) as response:
                return (await response.json())["metadata"]

        assert await metadata("order-1", TRACEPARENT) == {"traceparent": TRACEPARENT}
        assert await metadata("order-1", TRACEPARENT.replace("b7", "c8")) == {"traceparent": TRACEPARENT}  # a retry
        for number, invalid in enumerate(["", "x", f"{TRACEPARENT}-more", TRACEPARENT.replace(TRACE_ID, "0" * 32)]):
            assert await metadata(f"other-{number}", invalid) == {}


async def test_commands_of_a_receptor_continue_the_trace_of_the_event(recorded):
    exporter, tracer = recorded
    done = anyio.Event()

    async def deliver(to, command, /, *, command_id):
        done.set()

    async with Journal.open("memory://") as journal:
        receptor = Receptor(
            journal,
            "mails",
            lambda record: Send(record.data, to="mail"),
            events=Ordered,
            commands=Ordered,
            deliver=deliver,
        )
        with tracer.start_as_current_span("start"):  # it must not contain what happens later
            running = receptor.running()
            await running.__aenter__()
        with tracer.start_as_current_span("request") as request:
            await journal.event_stream("order-1", Ordered).persist(Ordered("lamp"))
        await done.wait()
        await running.__aexit__(None, None, None)
    trace_id = request.get_span_context().trace_id
    names = {span.name for span in exporter.get_finished_spans() if span.context.trace_id == trace_id}
    assert names >= {"request", "persist", "handle"}


async def test_spans_follow_the_conventions_for_messaging(recorded):
    exporter, _ = recorded
    async with Journal.open("memory://") as journal:
        orders = journal.event_stream("order-1", Ordered)
        reply = await orders.persist([Ordered("lamp"), Ordered("chair")], metadata={"correlation_id": "request-1"})
        with pytest.raises(ExpectedVersionError):
            await orders.persist(Ordered("desk"), expected_version=0)
        products = Projection("products", journal, InMemory(list))
        products.on(Ordered)(lambda record, view: view.append(record.data.product))
        await products.catch_up()
    sent, failed = (span for span in exporter.get_finished_spans() if span.name == "persist")
    processed = next(span for span in exporter.get_finished_spans() if span.name == "project")

    def conventional(span):
        return {key: value for key, value in span.attributes.items() if not key.startswith("calliope.")}

    common = {"messaging.system": "calliope", "messaging.destination.name": "order-1"}
    assert (sent.kind, processed.kind) == (SpanKind.PRODUCER, SpanKind.CONSUMER)
    assert conventional(sent) == common | {
        "messaging.operation.name": "persist",
        "messaging.operation.type": "send",
        "messaging.batch.message_count": 2,
    }
    assert conventional(processed) == common | {
        "messaging.operation.name": "project",
        "messaging.operation.type": "process",
        "messaging.consumer.group.name": "products",
        "messaging.message.id": reply.records[0].id,
        "messaging.message.conversation_id": "request-1",
    }
    assert [link.context.span_id for link in processed.links] == [sent.context.span_id]
    assert failed.attributes["error.type"] == "calliope.errors.ExpectedVersionError"


async def test_without_tracing_events_carry_no_trace():
    async with Journal.open("memory://") as journal:
        reply = await journal.event_stream("order-1", Ordered).persist(Ordered("lamp"))
        assert reply.records[0].metadata == {}


def test_without_opentelemetry_the_error_names_the_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "opentelemetry", None)
    monkeypatch.delitem(sys.modules, "calliope.telemetry")
    with pytest.raises(ModuleNotFoundError, match=r"calliope-streams\[tracing\]"):
        importlib.import_module("calliope.telemetry")
