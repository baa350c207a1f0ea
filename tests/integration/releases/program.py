"""A node or a hub that a test controls over a pipe. It runs with each release, so it imports nothing from `tests`.

It receives what to open, and then commands: the methods of `NodeCommands` and `HubCommands`. Each answer has a result
or an error, and the lines that were logged since the last answer. All values on the pipe are plain.
"""

import asyncio
import inspect
import logging
import sys
import time
import traceback
import zlib
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from itertools import pairwise
from multiprocessing.connection import Connection
from random import Random
from typing import Annotated, Any

import calliope
import crdts
import replication
from calliope.domain import AtLeastOnce, Change, Decider, JournalOffsets, Projection, Receptor, Repository, Send
from calliope.personal import Personal
from replication import Node, Settings
from replication.spaces import Hub, Reader

SECONDS = 60.0
"""A timeout that only serves to end a hanging test."""

QUICK = {"gossip_interval_seconds": 0.1}

IMPORTED_AT = time.process_time()


@calliope.event("mixed.registered")
@dataclass(frozen=True)
class Registered:
    person: str
    email: Annotated[str, Personal("person")]


@calliope.event("mixed.reserved")
@dataclass(frozen=True)
class Reserved:
    seat: str
    guest: str


@calliope.event("mixed.attached")
@dataclass(frozen=True)
class Attached:
    content: bytes


def if_free(hall: dict[str, str], change: Change[Reserved]) -> list[Reserved]:
    return [event for event in change.events if event.seat not in hall]


HALL = Decider({}, lambda command, _: command, lambda hall, event: {**hall, event.seat: event.guest})


def changes_of(word: str, number: int) -> dict[str, Any]:
    """Return a change of each type. `ledger.py` has their sum. Stored samples contain them, so do not alter them."""

    def add_and_remove(elements):
        elements.update([word, f"not {word}"])
        elements.remove(f"not {word}")

    def insert_and_delete(text):
        text.insert(0, f"!{word} ")
        text.delete(0)

    return {
        "GCounter": lambda counter: counter.increment(),
        "PNCounter": lambda counter: counter.decrement(),
        "BoundedCounter": lambda counter: (counter.increment(3), counter.decrement()),
        "GSet": lambda elements: elements.add(word),
        "TwoPhaseSet": add_and_remove,
        "ORSet": add_and_remove,
        "RWSet": add_and_remove,
        "EWFlag": lambda flag: flag.enable(),
        "DWFlag": lambda flag: flag.enable(),
        "LWWRegister": lambda register: register.assign(word, timestamp=number),
        "MVRegister": lambda register: register.assign(word),
        "LWWMap": lambda prices: prices.assign(word, Decimal(number) / 4),
        "ORMap": lambda counters: counters.update(word, crdts.GCounter, lambda counter: counter.increment(number)),
        "RGA": lambda items: items.append(word),
        "ORList": lambda items: items.append(crdts.LWWRegister, lambda register: register.assign(word)),
        "Text": insert_and_delete,
    }


def plain(value: Any) -> Any:
    """Return a value without classes of Calliope. Sets become sorted lists."""
    if isinstance(value, Mapping):
        return {key: plain(each) for key, each in value.items()}
    if isinstance(value, set | frozenset):
        return sorted(map(plain, value))
    return [plain(each) for each in value] if isinstance(value, list | tuple) else value


class NodeCommands:
    """What a test can tell a node. `quorum` stands for `replicas=`, `timeout=` and the other options of a call."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._keys = node.replicator

    async def write(self, word: str, number: int) -> None:
        """Change a key of each type, register a person, and reserve a seat."""
        for name, change in changes_of(word, number).items():
            await self._keys.update(name, getattr(crdts, name), change)
        await self._people().persist(Registered(word, f"{word}@example.org"))
        await self.reserve(word, word)

    async def note(self, stream_id: str, text: str) -> None:
        await self._stream(stream_id, Reserved).persist(Reserved(text, text))

    async def notes(self, stream_id: str) -> list[str]:
        query = self._stream(stream_id, Reserved).query
        options = {"skip_removed": True} if "skip_removed" in inspect.signature(query).parameters else {}
        return [event.guest async for event in query(**options)]

    async def delete_notes(self, stream_id: str) -> None:
        await self._node.journal.delete_stream(stream_id, replicated=True)

    async def reserve(self, seat: str, guest: str) -> None:
        await self._halls().execute("hall", Reserved(seat, guest))

    async def reserve_at_home(self, seat: str, guest: str) -> dict[str, str]:
        """Reserve a seat of the hall, whose home is this node, and return the hall."""
        halls = Repository(self._node.journal, HALL, Reserved, home=self._node.replica_id)
        return (await halls.execute("hall", Reserved(seat, guest))).state

    async def mail_at_home(self, take_over: dict[str, bool] | None = None) -> list[str]:
        """Return the guests for which a projection with this node as its home has no mail yet.

        With the arguments of `take_over`, call that first.
        """
        journal, guests = self._node.journal, []
        target = AtLeastOnce(guests, JournalOffsets(journal))
        mails = Projection("mails", journal, target, depends_on_order=False, home=self._node.replica_id)
        mails.on(Reserved)(lambda record, guests: guests.append(record.data.guest))
        if take_over is not None:
            await mails.take_over(**take_over)
        await mails.catch_up()
        return guests

    async def text_at_home(self, failing: str, *, resume: bool = False) -> list[str]:
        """Return the next texts of a receptor with this node as its home. It parks those of the kind `failing`."""
        sent: list[str] = []
        logging.getLogger("calliope.domain.reacting.follower_log").disabled = True  # the driver fails at logged errors

        async def deliver(to: str, text: Reserved, *, command_id: str) -> None:
            if text.seat == failing:
                raise ValueError("no such number")
            sent.append(f"{text.seat} {text.guest}")

        def react(record: Any) -> list[Send]:
            return [Send(Reserved(kind, record.data.guest), to="phone") for kind in ("receipt", "bill")]

        options: Any = {"events": Reserved, "commands": Reserved, "attempts": 1, "home": self._node.replica_id}
        texts = Receptor(self._node.journal, "texts", react, deliver=deliver, **options)
        if resume:
            await texts.take_over(resume=True)
        last = max([each.position async for each in self._node.journal.records(types=Reserved, event_type=Reserved)])
        load_checkpoint = sys.modules["calliope.domain.reacting.following"].load_checkpoint  # not in early releases

        async def is_saved() -> bool:
            saved = await load_checkpoint(self._node.journal, "calliope:receptor:texts")
            return saved is not None and saved.position >= last and not saved.open_ids

        async with texts.running():
            while not await is_saved():  # noqa: ASYNC110 - the driver has a limit
                await asyncio.sleep(0.01)
        return sent

    async def guests(self) -> list[str]:
        """Return the guests of all reservations in the journal."""
        return [each.data.guest async for each in self._node.journal.records(types=Reserved, event_type=Reserved)]

    async def edit_seat(self, seat: str, guest: str, **options: Any) -> None:
        """Reserve a seat with a new handle that has read nothing. The options are for `replicated_event_stream`."""
        hall = self._node.journal.replicated_event_stream("hall", Reserved, replica_id=self._node.replica_id, **options)
        await hall.persist(Reserved(seat, guest))

    async def settle_hall(self, guest: str) -> None:
        """Read the hall through a stage, and resolve its conflict by giving seat 1 to a guest."""
        hall = self._stream("hall", Reserved)
        latest = calliope.ConcurrentVersions(await hall.records().buffer(2).run_collect())
        await latest.resolve(hall, Reserved("1", guest))

    async def latest_in_hall(self) -> list[tuple[str, str, dict[str, int]]]:
        """Return the guest, the id and the version of each event that no other has observed."""
        latest = calliope.ConcurrentVersions(await self._stream("hall", Reserved).records().run_collect())
        return [(record.data.guest, record.id, dict(record.version)) for record in latest]

    async def sell(self, *pods: str) -> None:
        """Let a writer for each pod persist two events, after it has observed the whole stream."""
        for pod in pods:
            sales = self._stream("sales", Reserved, pod)
            sales.observe(await sales.version())
            await sales.persist([Reserved("1", pod), Reserved("2", pod)])

    async def sales(self) -> dict[tuple[str, str], dict[str, int]]:
        """Return the version of each event of `sell`."""
        records = await self._stream("sales", Reserved).records().run_collect()
        return {(record.data.guest, record.data.seat): dict(record.version) for record in records}

    async def update(self, key: str, type_name: str, method: str, *arguments: Any, **quorum: Any) -> str:
        """Call a method of a key's value, and return the log that has the change."""
        token = await self._keys.update(
            key,
            getattr(crdts, type_name),
            lambda value: getattr(value, method)(*arguments),
            **{"timeout": SECONDS} | quorum,
        )
        return token.log_id

    async def edit_text(self, key: str, words: str) -> None:
        """Replace the first character of a text in a map, as an edit of a record does."""

        def edit(text: Any) -> None:
            if len(text):
                text.delete(0)
            text.insert(len(text), words)

        await self._keys.update(key, crdts.ORMap, lambda record: record.update("notes", crdts.Text, edit))

    async def attach(self, count: int, size: int, *, is_text: bool = False) -> None:
        """Persist events in a commit each. They have random bytes, or random words."""
        dice, attachments = Random(1), self._attachments()
        words = [bytes(dice.choices(b"eeettaaoinshrdlu", k=dice.randint(2, 9))) + b" " for _ in range(2000)]
        for _ in range(count):
            content = b"".join(dice.choices(words, k=size // 3))[:size] if is_text else dice.randbytes(size)
            await attachments.persist(Attached(content))

    async def attachments(self) -> list[int]:
        """Return the checksums of what was attached."""
        return [zlib.crc32(event.content) for event in await self._attachments().query().run_collect()]

    async def count(self, times: int, replicas: int) -> list[float]:
        """Increment a counter again and again, and return the seconds of each write."""
        moments = [time.monotonic()]
        for _ in range(times):
            await self.update("counter", "GCounter", "increment", replicas=replicas)
            moments.append(time.monotonic())
        return [end - start for start, end in pairwise(moments)]

    async def held(self) -> dict[str, int]:
        """Return the number of entries that the journal holds of each log."""
        return dict(self._node.journal.store.vector.items())

    async def wait_until_holding(self, held: dict[str, int]) -> None:
        async with asyncio.timeout(SECONDS):
            while not self._node.journal.store.vector.descends(crdts.VersionVector(held)):  # noqa: ASYNC110 - no event
                await asyncio.sleep(0.01)

    async def cpu_seconds(self) -> float:
        """Return the CPU time of this process since the end of its imports."""
        return time.process_time() - IMPORTED_AT

    async def get(self, key: str, type_name: str, **quorum: Any) -> Any:
        return plain((await self._keys.get(key, getattr(crdts, type_name), **{"timeout": SECONDS} | quorum)).value)

    async def delete(self, key: str) -> None:
        await self._keys.delete(key)

    async def expire(self, key: str, seconds: float | None) -> None:
        await self._keys.expire(key, None if seconds is None else timedelta(seconds=seconds))

    async def expires(self, key: str) -> bool:
        return await self._keys.expiry(key) is not None

    async def forget(self, person: str) -> None:
        await self._node.journal.forget(person)

    async def wait_until_forgotten(self, person: str) -> None:
        await self._node.wait_until_forgotten(person, timeout=SECONDS)

    async def wait_until_held(self, replicas: int | str) -> None:
        await self._node.wait_until_held(replicas, SECONDS)

    async def compact(self) -> bool:
        """Write a checkpoint, and return whether the log lacks entries, so that a newcomer needs a snapshot."""
        await self._keys.checkpoint()
        return await self.lacks_entries()

    async def lacks_entries(self) -> bool:
        """Return whether the log lacks entries, as after a snapshot. A quick snapshot logs no message."""
        return bool(self._node.journal.store.floor)

    async def is_stored(self, key: str) -> bool:
        await self._keys.checkpoint()
        return bool(await self._node.journal.store.states(prefix=key, limit=1))

    async def remove(self, replica_id: str) -> None:
        await self._node.remove(replica_id)

    async def leave(self) -> None:
        await self._node.leave(SECONDS)

    async def members(self) -> dict[str, str]:
        return {member.replica_id: member.state for member in await self._node.members()}

    async def sent_bytes(self) -> int:
        return self._node.sent_bytes

    async def why_not_ready(self) -> str:
        return await self._node.why_not_ready()

    async def keys(self) -> dict[str, Any]:
        found = {key: await self._keys.find(key) for key in await self._keys.keys().run_collect()}
        return {key: plain(value.value) for key, value in found.items() if value is not None}

    async def contents(self) -> dict[str, Any]:
        """Return all keys, the events about people, and the state of the aggregate."""
        people = sorted((event.person, event.email) for event in await self._people().query().run_collect())
        return {"keys": await self.keys(), "people": people, "hall": (await self._halls().load("hall")).state}

    def _people(self):
        return self._stream("people", Registered)

    def _attachments(self):
        return self._stream("attachments", Attached)

    def _stream(self, name: str, event_type: Any, replica_id: str | None = None):
        make = self._node.journal.replicated_event_stream
        chosen = {"follows": "observed"} if "follows" in inspect.signature(make).parameters else {}
        return make(name, event_type, replica_id=replica_id or self._node.replica_id, **chosen)

    def _halls(self):
        node = self._node
        return Repository(node.journal, HALL, Reserved, replica_id=node.replica_id, conflict_policy=if_free)


class HubCommands:
    """What a test can tell a hub. Any command for a node goes to the hub's replica of its space."""

    def __init__(self, hub: Hub, space: str) -> None:
        self._hub = hub
        self._space = space

    async def add_space(self) -> None:
        await self._hub.registry.add_space(self._space)

    async def add_device(self, name: str, *, reader: bool = False) -> str:
        return await self._hub.registry.add_device(self._space, name, reader=reader)

    async def revoke(self, name: str) -> None:
        await self._hub.registry.revoke(self._space, name)

    async def lower_limits(self) -> None:
        """Store and tell as little about the devices as in a huge space. Some releases have no such limits."""
        for name, module in list(sys.modules.items()):
            if name.startswith("replication.core."):
                vars(module).update(dict.fromkeys(vars(module).keys() & {"NUMBERS_MAX", "CLAIMED_LOGS_MAX"}, 1))

    async def devices(self) -> dict[str, str]:
        return {device.name: device.state for device in await self._hub.registry.devices(self._space)}

    def __getattr__(self, command: str):
        async def in_space(*arguments: Any, **options: Any) -> Any:
            async with self._hub.space(self._space) as space:
                return await getattr(NodeCommands(space.node), command)(*arguments, **options)

        return in_space


@asynccontextmanager
async def opened(kind: str, place: str, options: dict[str, Any]) -> AsyncIterator[NodeCommands | HubCommands]:
    options["settings"] = Settings(**QUICK | options.get("settings", {}))
    if kind == "hub":
        space = options.pop("cluster")
        async with Hub.open(place, **options) as hub:
            yield HubCommands(hub, space)
    else:
        async with {"node": Node, "reader": Reader}[kind].open(place, **options) as node:
            yield NodeCommands(node)


class Answers(logging.Handler):
    """Sends answers, each with the lines that were logged before it."""

    def __init__(self, pipe: Connection) -> None:
        super().__init__()
        self._pipe = pipe
        self._lines: list[tuple[int, str]] = []

    def emit(self, record: logging.LogRecord) -> None:
        self._lines.append((record.levelno, self.format(record)))

    def send(self, result: Any = None, error: Sequence[str] = ()) -> None:
        with self.lock:
            lines, self._lines = self._lines, []
        self._pipe.send((result, error, lines))


async def serve(pipe: Connection) -> None:
    answers = Answers(pipe)
    logging.basicConfig(level=logging.INFO, handlers=[answers], format="%(message)s")
    async with opened(*pipe.recv()) as commands:
        answers.send([inspect.getfile(package) for package in (calliope, crdts, replication)])
        while (told := await asyncio.to_thread(pipe.recv)) is not None:
            command, arguments, options = told
            try:
                answers.send(await getattr(commands, command)(*arguments, **options))
            except Exception as error:  # the test decides whether it is a fault
                answers.send(error=(type(error).__name__, traceback.format_exc()))
    answers.send()


if __name__ == "__main__":
    asyncio.run(serve(Connection(int(sys.argv[1]))))
