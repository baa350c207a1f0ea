"""`trace_calls`: OpenTelemetry spans that lead from a request to everything that follows from it.

Events carry the trace in their metadata (`traceparent`, https://www.w3.org/TR/trace-context/). So the handler of a
projection in another process belongs to the trace of the request that persisted the event. Kinds and attributes follow
https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from calliope.runtime.extras import MissingExtraError
from calliope.runtime.tracing import Recording

try:
    from opentelemetry import trace
    from opentelemetry.context import Context
    from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator
except ModuleNotFoundError as error:
    message = "calliope.telemetry needs OpenTelemetry; install it with: pip install 'calliope-streams[tracing]'"
    raise MissingExtraError(message, name=error.name) from error

__all__ = ["trace_calls"]

_FIELDS = ("traceparent", "tracestate")

_OPERATION_TYPES = {"persist": "send", "handle": "process", "project": "process", "receive": "process"}
"""The spans in which events are messages."""

_KINDS = {
    "persist": trace.SpanKind.PRODUCER,
    "handle": trace.SpanKind.CONSUMER,
    "project": trace.SpanKind.CONSUMER,
    "receive": trace.SpanKind.CONSUMER,
    "request": trace.SpanKind.SERVER,
}

_MESSAGING_NAMES = {
    "stream_id": "messaging.destination.name",
    "event_id": "messaging.message.id",
    "correlation_id": "messaging.message.conversation_id",
    "projection": "messaging.consumer.group.name",
    "events": "messaging.batch.message_count",
    "entries": "messaging.batch.message_count",
}

_HTTP_NAMES = {"method": "http.request.method", "path": "url.path", "route": "http.route", "scheme": "url.scheme"}

_propagator = TraceContextTextMapPropagator()


def trace_calls(tracer_provider: trace.TracerProvider | None = None) -> None:
    """Record spans from now on, in this process.

    There are spans for `persist`, for commands, for what projections, process managers, receptors and jobs do, and for
    what arrives from other replicas.

    Args:
        tracer_provider: receives the spans; by default the provider that the program has set for OpenTelemetry.
    """
    Recording.recorder = Telemetry(tracer_provider)


class Telemetry:
    """Records spans with OpenTelemetry."""

    def __init__(self, tracer_provider: trace.TracerProvider | None) -> None:
        self._tracer = trace.get_tracer("calliope", tracer_provider=tracer_provider)

    @contextmanager
    def started(self, name: str, cause: Mapping[str, Any] | None, attributes: Mapping[str, Any]) -> Iterator[object]:
        """Return a block that is recorded as a span.

        A background task has the context of the code that started it, which may be a request that ended long ago. So
        what handles an event continues the event's trace, or begins a new one.
        """
        context = None if cause is None else _propagator.extract(_trace_in(cause), Context())
        kind = _KINDS.get(name, trace.SpanKind.INTERNAL)
        sender = trace.get_current_span(context).get_span_context()
        links = [trace.Link(sender)] if kind is trace.SpanKind.CONSUMER and sender.is_valid else []
        with self._tracer.start_as_current_span(name, context, kind, _named(name, attributes), links) as span:
            try:
                yield span
            except Exception as error:
                span.set_attribute("error.type", f"{type(error).__module__}.{type(error).__qualname__}")
                raise

    def carried(self) -> Mapping[str, str]:
        """Return the metadata that makes events belong to the present trace."""
        carrier: dict[str, str] = {}
        _propagator.inject(carrier)
        return carrier


def _named(name: str, attributes: Mapping[str, Any]) -> dict[str, Any]:
    """Return the attributes of a span under Calliope's names, and under those of the conventions."""
    given = {key: value for key, value in attributes.items() if value is not None}
    named = {f"calliope.{key}": value for key, value in given.items()}
    conventional = _HTTP_NAMES
    if name in _OPERATION_TYPES:
        conventional = _MESSAGING_NAMES
        named["messaging.system"] = "calliope"
        named["messaging.operation.name"] = name
        named["messaging.operation.type"] = _OPERATION_TYPES[name]
    return named | {conventional[key]: value for key, value in given.items() if key in conventional}


def _trace_in(metadata: Mapping[str, Any]) -> dict[str, str]:
    return {key: metadata[key] for key in _FIELDS if isinstance(metadata.get(key), str)}
