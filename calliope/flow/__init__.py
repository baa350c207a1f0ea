"""Composable streams: a `Source` runs through stages into a `Sink`.

A source is a recipe. A run pulls elements in chunks through the stages. Read first: `inlet.py` states the rules for
all stages, `operators/fused.py` explains why synchronous stages cost almost nothing, `running/pump.py` how concurrent
stages wait for several things at once, and `running/close_on_break.py` how a `break` closes everything upstream.
"""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from calliope.flow.clock import Clock, LoopClock, ManualClock
    from calliope.flow.errors import (
        BufferOverflowError,
        EmptyStreamError,
        FlowError,
        RunDisposedError,
        StreamClosedError,
        StreamTimeoutError,
        TooManyGroupsError,
    )
    from calliope.flow.flow import Flow
    from calliope.flow.inlet import CHUNK, EVERYTHING, Inlet
    from calliope.flow.operators.buffering import Overflow
    from calliope.flow.operators.queues import Queue
    from calliope.flow.operators.retrying import Backoff
    from calliope.flow.pipeline import Pipeline, Run
    from calliope.flow.running.iteration import SourceIterator
    from calliope.flow.sink import Sink
    from calliope.flow.source import Group, QueueSource, Source

_offer(
    __name__,
    {
        ".clock": "Clock LoopClock ManualClock",
        ".errors": (
            "BufferOverflowError EmptyStreamError FlowError RunDisposedError StreamClosedError"
            " StreamTimeoutError TooManyGroupsError"
        ),
        ".flow": "Flow",
        ".inlet": "CHUNK EVERYTHING Inlet",
        ".operators.buffering": "Overflow",
        ".operators.queues": "Queue",
        ".operators.retrying": "Backoff",
        ".pipeline": "Pipeline Run",
        ".running.iteration": "SourceIterator",
        ".sink": "Sink",
        ".source": "Group QueueSource Source",
    },
)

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
