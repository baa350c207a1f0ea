"""Run a replica as a process. It reads commands from standard input and writes answers to standard output as JSON.

    python -m examples.demo.replica_process JOURNAL REPLICA_ID CLUSTER [--listen HOST:PORT] [--peer HOST:PORT]

When standard input closes, the replica closes its node and the process ends. So it never outlives the process that
started it.
"""

import argparse
import asyncio
import gc
import json
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress

import anyio

from calliope import CalliopeError, Journal, path_of
from examples.demo.ledger import Json
from examples.demo.replica import Replica
from examples.demo.severable_transport import SeverableTransport
from replication import Node, QuorumTimeoutError

LINE_BYTES_MAX = 64 * 1024 * 1024
"""The size of the longest command."""

STATUS_SECONDS = 0.2
"""The interval between two status reports."""


async def serve(options: argparse.Namespace) -> None:
    """Run a replica until standard input closes."""
    transport = SeverableTransport(
        options.replica_id, cluster=options.cluster, listen=options.listen, is_severed=options.severed
    )
    node = Node(
        Journal.open(options.journal),
        transport,
        replica_id=options.replica_id,
        peers=options.peer,
        discovers=None if options.peer else options.cluster,
        file=path_of(options.journal),
    )
    async with node, anyio.create_task_group() as tasks:
        replica = Replica(node, transport, tasks, tell)
        tell("ready", node.address)
        tasks.start_soon(_tell_status, replica)
        commands = _standard_input()
        while line := await commands.readline():
            tasks.start_soon(_carry_out, replica, json.loads(line))
        tasks.cancel_scope.cancel()


async def _carry_out(replica: Replica, command: Json) -> None:
    number = command.pop("number")
    try:
        answer = {"result": await getattr(replica, command.pop("do"))(**command)}
    except QuorumTimeoutError as error:
        answer = {"error": str(error), "acknowledged": error.acknowledged}
    except CalliopeError as error:
        answer = {"error": f"{type(error).__name__}: {error}"}
    _write({"number": number, **answer})


async def _tell_status(replica: Replica) -> None:
    while True:
        tell("status", await replica.status())
        await anyio.sleep(STATUS_SECONDS)


def tell(name: str, value: Json) -> None:
    """Send a message to the main process that is not an answer."""
    _write({"tells": name, "value": value})


def _write(message: Json) -> None:
    sys.stdout.write(json.dumps(message) + "\n")
    sys.stdout.flush()


def _standard_input() -> asyncio.StreamReader:
    """Return standard input as a stream. A thread reads it, because the event loop of Windows cannot."""
    reader, loop = asyncio.StreamReader(limit=LINE_BYTES_MAX), asyncio.get_running_loop()

    def read() -> None:
        with suppress(RuntimeError):  # the loop has ended
            while data := os.read(sys.stdin.fileno(), 65_536):
                loop.call_soon_threadsafe(reader.feed_data, data)
            loop.call_soon_threadsafe(reader.feed_eof)

    threading.Thread(target=read, daemon=True).start()
    return reader


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m examples.demo.replica_process")
    parser.add_argument("journal")
    parser.add_argument("replica_id")
    parser.add_argument("cluster")
    parser.add_argument("--listen", default="127.0.0.1:0")
    parser.add_argument("--peer", action="append", default=[])
    parser.add_argument("--severed", action="store_true")
    failed = False
    try:
        anyio.run(serve, parser.parse_args())
    except* BrokenPipeError:  # the main process has ended
        os._exit(1)
    except* CalliopeError as errors:
        tell("failed", "; ".join(map(str, _leaves(errors))))
        failed = True
    return int(failed)


def _leaves(group: BaseExceptionGroup[BaseException]) -> Iterator[BaseException]:
    for error in group.exceptions:
        if isinstance(error, BaseExceptionGroup):
            yield from _leaves(error)
        else:
            yield error


if __name__ == "__main__":
    gc.freeze()  # the modules stay to the end, so the garbage collector need not search them
    sys.exit(main())
