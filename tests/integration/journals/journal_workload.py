"""A workload with events that name their request, and a check that no request is lost, incomplete or repeated.

As a program, it persists events until it is killed, and prints a line for each acknowledgement.
"""

import argparse
import asyncio
import sys
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass
from itertools import count
from operator import attrgetter
from typing import NamedTuple

from calliope import Journal, RecordedEvent

STREAMS = 5
SIZES = (1, 1, 3, 1, 7)
"""The number of events in each successive request of one caller."""


@dataclass(frozen=True)
class Step:
    """One event of a request: the `index`-th of `size` events."""

    run: int
    caller: int
    request: int
    index: int
    size: int


_STEP_IN_STREAM = attrgetter(
    "stream_id", "data.__class__", "data.run", "data.caller", "data.request", "data.index", "data.size"
)


class Acknowledgement(NamedTuple):
    """An acknowledgement: the place of the last event of a request."""

    run: int
    caller: int
    request: int
    position: int
    sequence_number: int


async def persist(journal: Journal, run: int, caller: int, request: int) -> Acknowledgement:
    """Persist one request: some have several events, some an event id, some tags."""
    size = SIZES[(caller + request) % len(SIZES)]
    stream = journal.event_stream(f"stream-{(7 * caller + request) % STREAMS}", Step)
    reply = await stream.persist(
        [Step(run, caller, request, index, size) for index in range(size)],
        event_id=event_id(run, caller, request),
        tags=f"tag-{request % 3}" if request % 2 else (),
    )
    return Acknowledgement(run, caller, request, reply.position, reply.sequence_number)


def event_id(run: int, caller: int, request: int) -> str | None:
    """Return the id of a request, or None for one in three."""
    return f"{run}-{caller}-{request}" if (caller + request) % 3 else None


async def work[A](
    journal: Journal,
    run: int,
    callers: int,
    requests: Iterable[int],
    acknowledge: Callable[[A], None],
    persist: Callable[[Journal, int, int, int], Awaitable[A]],
) -> None:
    """Let several callers persist requests at the same time."""

    async def call(caller: int) -> None:
        for request in requests:
            acknowledge(await persist(journal, run, caller, request))

    async with asyncio.TaskGroup() as tasks:
        for caller in range(callers):
            tasks.create_task(call(caller))


async def check(
    journal: Journal, acknowledged: Collection[Acknowledgement], *, doubles: bool = False, dense: bool = True
) -> int:
    """Read everything with every method and compare it with the acknowledgements; return the number of events.

    Args:
        journal: the journal.
        acknowledged: what it must contain.
        doubles: whether a request without an event id may be there twice, because it was sent again.
        dense: whether the store promises positions without gaps.
    """
    return len(await checked_log(journal, acknowledged, doubles=doubles, dense=dense))


async def checked_log(
    journal: Journal, acknowledged: Collection[Acknowledgement], *, doubles: bool = False, dense: bool = True
) -> list[RecordedEvent[Step]]:
    """Do the same as `check`, and return the events."""
    log = await journal.records(event_type=Step).run_collect()
    positions = [record.position for record in log]
    if dense:
        assert positions == list(range(1, len(log) + 1)), "positions are dense"
    assert positions == sorted(set(positions)), "positions increase"
    await _check_streams(journal, log)
    await _check_tags(journal, log)
    _check_requests(log, doubles=doubles)
    check_acknowledged(log, acknowledged)
    return log


def check_acknowledged(log: list[RecordedEvent[Step]], acknowledged: Collection[Acknowledgement]) -> None:
    """Check that each acknowledged request is at its place among all events of a journal."""
    by_position = {record.position: record for record in log}
    for run, caller, request, position, sequence_number in acknowledged:
        assert position in by_position, f"position {position} was acknowledged, the journal ends with {log[-1:]}"
        record = by_position[position]
        assert (record.data.run, record.data.caller, record.data.request) == (run, caller, request)
        assert record.sequence_number == sequence_number
        assert record.data.index == record.data.size - 1


async def _check_streams(journal: Journal, log: list[RecordedEvent[Step]]) -> None:
    streams: defaultdict[str, list[RecordedEvent[Step]]] = defaultdict(list)
    for record in log:
        streams[record.stream_id].append(record)
    summaries = await journal.streams().run_collect()
    assert {s.stream_id: s.sequence_number for s in summaries} == {s: len(r) for s, r in streams.items()}
    for stream_id, expected in streams.items():
        assert [record.sequence_number for record in expected] == list(range(1, len(expected) + 1))
        assert await journal.event_stream(stream_id, Step).records().run_collect() == expected


async def _check_tags(journal: Journal, log: list[RecordedEvent[Step]]) -> None:
    tagged: defaultdict[str, list[RecordedEvent[Step]]] = defaultdict(list)
    for record in log:
        for tag in record.tags:
            tagged[tag].append(record)
    for tag, expected in tagged.items():
        assert await journal.records(tags=tag, event_type=Step).run_collect() == expected


def _check_requests(log: list[RecordedEvent[Step]], *, doubles: bool) -> None:
    """Check that no request is incomplete or repeated."""
    steps = list(map(_STEP_IN_STREAM, log))  # tuples are made and compared much faster than dataclasses
    place = 0
    seen: Counter[tuple[int, int, int]] = Counter()
    while place < len(steps):
        stream_id, _, run, caller, request, _, size = steps[place]
        whole = [(stream_id, Step, run, caller, request, index, size) for index in range(size)]
        assert whole
        assert steps[place : place + size] == whole
        seen[run, caller, request] += 1
        place += size
    for key, times in seen.items():
        assert times == 1 or (doubles and event_id(*key) is None), f"request {key} was written {times} times"


async def _persist_and_print(path: str, run: int, callers: int, requests: Iterable[int]) -> None:
    async with Journal.open(path) as journal:
        await work(journal, run, callers, requests, _print, persist)


async def _persist_rounds(path: str, run: int, callers: int, requests: int) -> None:
    """Persist a number of requests for each line that is read, and print a line after them."""
    async with Journal.open(path) as journal:
        for number in count():
            if not await asyncio.to_thread(sys.stdin.readline):
                return
            await work(journal, run, callers, range(number * requests, (number + 1) * requests), _print, persist)
            sys.stdout.write("done\n")
            sys.stdout.flush()


def _print(done: Acknowledgement) -> None:
    sys.stdout.write(" ".join(map(str, done)) + "\n")  # in one piece, whatever the buffering
    sys.stdout.flush()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("path", help="of a journal's file, or its URL")
    parser.add_argument("--run", type=int, default=0)
    parser.add_argument("--callers", type=int, default=8)
    parser.add_argument("--requests", type=int)
    parser.add_argument(
        "--wait", action="store_true", help="say that it is ready, and wait for a line before it begins"
    )
    parser.add_argument("--rounds", action="store_true", help="persist that many requests for each line that comes")
    arguments = parser.parse_args()
    if arguments.wait:
        sys.stdout.write("ready\n")
        sys.stdout.flush()
        sys.stdin.readline()
    if arguments.rounds:
        asyncio.run(_persist_rounds(arguments.path, arguments.run, arguments.callers, arguments.requests))
    else:
        requests = count() if arguments.requests is None else range(arguments.requests)
        asyncio.run(_persist_and_print(arguments.path, arguments.run, arguments.callers, requests))
