"""A chat without a server: each process stores the whole conversation and exchanges it with its peers.

    python -m examples.chat --name ada --listen 127.0.0.1:7501
    python -m examples.chat --name grace --peer 127.0.0.1:7501
    python -m examples.chat --name edsger --discover

Each process prints each line once, as soon as it arrives. A line never appears before a line that its writer had on the
screen, so an answer stands below its question. Lines that were typed at the same time can appear in any order. When the
input ends (Ctrl-D), the process prints the conversation again, in an order that is the same in all processes with the
same lines. The conversation is stored in a file and continues at the next start.
"""

import argparse
import os
import sys
from collections.abc import AsyncIterator
from dataclasses import dataclass

import anyio

from calliope import CalliopeError, RecordedEvent, Sink, Source, event
from replication import Node


@event("said")
@dataclass(frozen=True)
class Said:
    text: str


def show(record: RecordedEvent[Said]) -> None:
    print(f"{record.replica_id}: {record.data.text}", flush=True)


def place(record: RecordedEvent[Said]) -> tuple[int, str, str]:
    """Return a sort key: the writer of an answer had seen more lines than the writer of the question."""
    return sum(record.version.values()), record.replica_id, record.id


async def typed() -> AsyncIterator[str]:  # from a terminal or a pipe
    rest = b""
    while True:
        await anyio.wait_readable(sys.stdin)
        chunk = os.read(sys.stdin.fileno(), 65536)
        *lines, rest = (rest + chunk).split(b"\n") if chunk else (rest, b"")
        for line in lines:
            yield line.decode(errors="replace").strip()
        if not chunk:
            return


async def chat(arguments: argparse.Namespace) -> None:
    path = arguments.data or f"chat-{arguments.name}.db"
    places = {"listen": arguments.listen, "peers": arguments.peer, "discover": arguments.discover}
    async with Node.open(path, replica_id=arguments.name, cluster="chat", **places) as node:
        print(f"{arguments.name} listens at {node.address}", file=sys.stderr, flush=True)
        chat = node.journal.replicated_event_stream("conversation", Said, follows="observed")
        async with chat.live_records().running(Sink.for_each(show)):  # these lines count as seen
            await Source.from_async(typed()).filter(bool).map(Said).run_for_each(chat.persist)
        print("\nThe conversation:")
        for record in sorted(await chat.records().run_collect(), key=place):
            show(record)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        prog="python -m examples.chat", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--name", required=True, help="your name; each name has its own file")
    parser.add_argument("--data", metavar="FILE", help="the file of the conversation (default: chat-NAME.db)")
    parser.add_argument("--listen", default="127.0.0.1:0", metavar="HOST:PORT", help="where this process listens")
    parser.add_argument("--peer", action="append", default=[], metavar="HOST:PORT", help="where a peer listens")
    parser.add_argument("--discover", action="store_true", help="find other processes on the local network")
    try:
        anyio.run(chat, parser.parse_args())
    except (CalliopeError, ValueError) as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit(130)
