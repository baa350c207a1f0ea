"""Composable streams: a `Source` runs through stages into a `Sink`.

A source is a recipe. A run pulls elements in chunks through the stages. Read first: `inlet.py` states the rules for
all stages, `operators/fused.py` explains why synchronous stages cost almost nothing, `running/pump.py` how concurrent
stages wait for several things at once, and `running/close_on_break.py` how a `break` closes everything upstream.
"""

lazy from calliope.flow.clock import Clock, LoopClock, ManualClock
lazy from calliope.flow.errors import (
    BufferOverflowError,
    EmptyStreamError,
    FlowError,
    RunDisposedError,
    StreamClosedError,
    StreamTimeoutError,
    TooManyGroupsError,
)
lazy from calliope.flow.flow import Flow
lazy from calliope.flow.inlet import CHUNK, EVERYTHING, Inlet
lazy from calliope.flow.operators.buffering import Overflow
lazy from calliope.flow.operators.queues import Queue
lazy from calliope.flow.operators.retrying import Backoff
lazy from calliope.flow.pipeline import Pipeline, Run
lazy from calliope.flow.running.iteration import SourceIterator
lazy from calliope.flow.sink import Sink
lazy from calliope.flow.source import Group, QueueSource, Source

__all__ = [
    "CHUNK",
    "EVERYTHING",
    "Backoff",
    "BufferOverflowError",
    "Clock",
    "EmptyStreamError",
    "Flow",
    "FlowError",
    "Group",
    "Inlet",
    "LoopClock",
    "ManualClock",
    "Overflow",
    "Pipeline",
    "Queue",
    "QueueSource",
    "Run",
    "RunDisposedError",
    "Sink",
    "Source",
    "SourceIterator",
    "StreamClosedError",
    "StreamTimeoutError",
    "TooManyGroupsError",
]
