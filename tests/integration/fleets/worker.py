"""A worker of a fleet: it writes at random, and notes in a ledger what it tried, what it was told and what it read.

    python -m tests.integration.fleets.worker URL LEDGER SEED CALLERS READERS

It uses only public calls that the last release has too. It begins no call while a file exists that has the ledger's
name with the suffix ".rests". SIGTERM ends it after the running calls, and an unexpected error at once.
"""

import asyncio
import json
import logging
import signal
import sys
import time
from collections.abc import Awaitable
from contextlib import AsyncExitStack, suppress
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import calliope
from calliope import (
    Condition,
    ConditionFailedError,
    ExpectedVersionError,
    Journal,
    JournalBusyError,
    Query,
    StorageError,
    UntypedEvent,
)

ANY_WRITE = "write-is-"
"""Each payload has this text, so that a proxy can recognise a write."""

UNGUARDED_WRITE = f"{ANY_WRITE}unguarded"
"""Marks a write without an event id, a version or a condition. Only the store's protocol keeps it from repeating."""

PAUSE_SECONDS = 0.02
"""The longest pause between two calls of one caller."""

OUTAGES = (StorageError, JournalBusyError)


class Part(NamedTuple):
    """The events of a write that go to one stream."""

    stream_id: str
    count: int
    expected_version: int | None = None


class Ledger(logging.Handler):
    """A file with one line of JSON for each note. It has no buffer, so a kill loses no note."""

    def __init__(self, path: Path) -> None:
        super().__init__(logging.WARNING)
        self._file = path.open("ab", buffering=0)

    def note(self, kind: str, **facts: object) -> None:
        self._file.write(json.dumps({"kind": kind, "time": time.monotonic(), **facts}).encode() + b"\n")

    def emit(self, record: logging.LogRecord) -> None:
        self.note("logged", text=record.getMessage())


class Caller:
    """Makes one call after another."""

    def __init__(self, name: str, journal: Journal, ledger: Ledger, random: Random) -> None:
        self._name, self._journal, self._ledger, self._random = name, journal, ledger, random
        self._names = (f"{name}-{number}" for number in count(1))
        self._version: int | None = 0  # of its own stream; None after a write that was not acknowledged

    async def run(self, stop: asyncio.Event, rest: Path) -> None:
        weights = {
            self.append: 30,
            self.append_at_version: 30,
            self.append_to_shared_stream: 10,
            self.compete_for_version: 10,
            self.compete_for_tag: 8,
            self.append_to_two_streams: 6,
            self.save_snapshot: 2,
            self.append_and_delete: 0.5,
        }
        while not stop.is_set():
            [call] = self._random.choices(list(weights), list(weights.values()))
            if not rest.exists():  # noqa: ASYNC240 - it takes microseconds
                with suppress(*OUTAGES):  # of a read or a deletion
                    await call()
            await asyncio.sleep(self._random.uniform(0, PAUSE_SECONDS))

    async def append(self) -> None:
        await self._write(self._part(self._name))

    async def append_at_version(self) -> None:
        if self._version is None:
            self._version = await self._stream(self._name).version()
        await self._write(self._part(self._name, self._version))

    async def append_to_shared_stream(self) -> None:
        await self._write(self._part("shared"))

    async def compete_for_version(self) -> None:
        await self._write(self._part("contended", await self._stream("contended").version()))

    async def compete_for_tag(self) -> None:
        tag = f"seat:{time.monotonic() // 2:.0f}"  # the same in all workers, and never on many events
        seen = await self._journal.read(Query(tags=tag), event_type=UntypedEvent)
        await self._write(self._part(self._name), tag=tag, unless=seen.changed)

    async def append_to_two_streams(self) -> None:
        await self._write(self._part(self._name, self._version), self._part("shared"))

    async def save_snapshot(self) -> None:
        name = next(self._names)
        self._ledger.note("began", name=name, parts=[], tag=None, after=None)
        await self._attempt(name, self._journal.snapshots.save_snapshot(name, name, sequence_number=1))

    async def append_and_delete(self) -> None:
        """Delete only acknowledged events, so that the ledgers explain each gap in the positions."""
        stream_id = f"brief-{next(self._names)}"
        if await self._write(self._part(stream_id, 0)) == "acknowledged":
            self._ledger.note("deleting", stream_id=stream_id)
            await self._journal.delete_stream(stream_id)

    def _stream(self, stream_id: str):
        return self._journal.event_stream(stream_id, UntypedEvent)

    def _part(self, stream_id: str, expected_version: int | None = None) -> Part:
        return Part(stream_id, self._random.choices([1, 2, 3, 40], [70, 20, 9, 1])[0], expected_version)

    async def _write(self, *parts: Part, tag: str | None = None, unless: Condition | None = None) -> str:
        """Write, and return the outcome. A write with event ids is repeated until it succeeds or meets a conflict."""
        name, has_ids = next(self._names), self._random.random() < 0.5
        self._ledger.note("began", name=name, parts=parts, tag=tag, after=unless and int(unless.after))
        for attempt in count():
            outcome, places = await self._attempt(name, self._persist(name, attempt, parts, has_ids, tag, unless))
            if not has_ids or outcome in ("acknowledged", "conflict"):
                break
            await asyncio.sleep(PAUSE_SECONDS)
        if parts[0].stream_id == self._name:
            self._version = places[parts[0].count - 1][1] if places else None
        return outcome

    async def _persist(self, name, attempt, parts, has_ids, tag, unless) -> list[tuple[int, int]]:
        """Return the position and the sequence number of each event."""
        is_guarded = has_ids or unless or any(part.expected_version is not None for part in parts)
        marker, indexes, changes = f"{ANY_WRITE}guarded" if is_guarded else UNGUARDED_WRITE, count(), []
        for part in parts:
            payloads = [{"write": name, "index": next(indexes), "marker": marker} for _ in range(part.count)]
            options = {
                "expected_version": part.expected_version,
                "tags": tag or (),
                "metadata": {"attempt": attempt},
                "event_id": f"{name}/{part.stream_id}" if has_ids else None,
            }
            changes.append((self._stream(part.stream_id), [UntypedEvent("Noted", each) for each in payloads], options))
        is_impatient = self._random.random() < 0.03
        async with asyncio.timeout(self._random.uniform(0, 0.02) if is_impatient else None):
            if len(changes) == 1:
                [(stream, events, options)] = changes
                replies = [await stream.persist(events, **options, unless=unless)]
            else:
                together = [stream.change(events, **options) for stream, events, options in changes]
                replies = await self._journal.persist_all(*together, unless=unless)
        return [(record.position, record.sequence_number) for reply in replies for record in reply.records]

    async def _attempt(self, name: str, call: Awaitable[Any]) -> tuple[str, Any]:
        places, text = None, ""
        try:
            outcome, places = "acknowledged", await call
        except (ExpectedVersionError, ConditionFailedError) as error:
            outcome, text = "conflict", repr(error)
        except (*OUTAGES, TimeoutError) as error:
            is_refused = isinstance(error, JournalBusyError) or "nothing was written" in _own_words(error)
            outcome, text = "refused" if is_refused else "unknown", repr(error)
        self._ledger.note("ended", name=name, outcome=outcome, places=places, error=text)
        return outcome, places


def _own_words(error: Exception) -> str:
    """Return a message up to its cause. An unknown outcome can quote a refused connection in parentheses."""
    return str(error).partition("(")[0]


async def follow(journal: Journal, ledger: Ledger) -> None:
    while True:
        ledger.note("reading")
        with suppress(JournalBusyError):  # a live query outlasts a lost server, but not a cancelled statement
            async for record in journal.live_records(types="Noted", event_type=UntypedEvent):
                payload = record.data.data
                ledger.note("saw", position=record.position, name=payload["write"], index=payload["index"])


async def opened(stack: AsyncExitStack, url: str) -> Journal:
    while True:
        with suppress(*OUTAGES):
            return await stack.enter_async_context(Journal.open(url))
        await asyncio.sleep(0.1)


async def main(url: str, path: Path, seed: str, callers: int, readers: int) -> None:
    ledger, stop = Ledger(path), asyncio.Event()
    logging.getLogger().addHandler(ledger)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    ledger.note("started", code=calliope.__file__)
    try:
        async with AsyncExitStack() as stack:
            journal = await opened(stack, url)
            async with asyncio.TaskGroup() as tasks:
                following = [tasks.create_task(follow(journal, ledger)) for _ in range(readers)]
                names = [f"{path.name}{letter}" for letter in "abcd"[:callers]]
                running = [Caller(name, journal, ledger, Random(seed + name)) for name in names]
                await asyncio.gather(*[caller.run(stop, path.with_suffix(".rests")) for caller in running])
                for task in following:
                    task.cancel()
    except Exception as error:
        ledger.note("logged", text=f"failed with {error!r}")
        raise


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], Path(sys.argv[2]), sys.argv[3], int(sys.argv[4]), int(sys.argv[5])))
