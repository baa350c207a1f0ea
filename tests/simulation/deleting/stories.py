"""Random stories of whole nodes that write and delete replicated events, against a plain model.

The model is a set: an event is left if it was written, and no deletion had seen and chosen it. A restore can lose
writes and deletions; the final vector says which. Odd seeds also run `application.py`.

    python -m tests.simulation.deleting.stories FIRST_SEED COUNT
"""

import asyncio
import itertools
import logging
import random
import sys
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from calliope.errors import EventsRemovedError, JournalClosedError
from calliope.testing.log_entries import whole_log
from calliope.verification import verify_journal
from crdts import GCounter, VersionVector
from replication import Settings
from replication.testing.application.replacements import CHANCE, THREADS, TIMERS, simulated
from replication.testing.application.virtual_loop import VirtualLoop
from replication.transports.memory import MemoryNetwork
from tests.simulation.deleting.application import Application
from tests.simulation.deleting.machines import Machine, Noted

STREAMS = ["x/1", "x/2", "y/1", "y/2", "kept"]

WEIGHTS = {"write": 30, "delete": 12, "kill": 3, "cut": 9, "heal": 5, "stop": 4, "backup": 3, "restore": 4}
WEIGHTS |= {"join": 1.5, "keys": 4, "wait": 14, "look": 12}
CRASHES = {"arm": 8, "glimpse": 8}

Places = Callable[[str], Path | str]
"""Returns the place of a new machine's journal; see `Machine`."""


class Span(NamedTuple):
    """The entries of a log after `before` and up to `after` contain a call."""

    log_id: str
    before: int
    after: int

    def may_be_in(self, vector: VersionVector) -> bool:
        return vector[self.log_id] > self.before

    def is_in(self, vector: VersionVector) -> bool:
        return vector[self.log_id] >= self.after and self.may_be_in(vector)


class Complaints(logging.Handler):
    """Collects errors, and warnings of work that has failed."""

    def __init__(self, happened: Counter) -> None:
        super().__init__()
        self.found, self._happened = [], happened

    def emit(self, record: logging.LogRecord) -> None:
        text = record.getMessage()
        self._happened["snapshots with missed events"] += "were deleted before this replica" in text
        if record.levelno >= logging.ERROR or any(
            each in text for each in ("was not stored", "loses its", "still stored")
        ):
            self.found.append(text)


class Story:
    """One story. Without `places` the journals are in memory, and a machine can crash before any call of its store."""

    def __init__(self, seed: int, network: MemoryNetwork, places: Places | None, happened: Counter) -> None:
        self.random, self.network, self.happened, self._places = random.Random(seed), network, happened, places
        self.settings = Settings(
            gossip_interval_seconds=0.1,
            suspect_after_seconds=2 if places is None else 60,
            dead_after_seconds=4 if places is None else 120,
            resend_after_seconds=1 if places is None else 3,
            batch_bytes=self.random.choice([600, 128 * 1024]),
            keep_deleted_seconds=self.random.choice([0.01, 0.01, 0.2, 1000]),
            allow_deletions=True,
        )
        self.has_application = bool(seed % 2)
        self.calm_seconds = 2
        self.machines: list[Machine] = []
        self.numbers = itertools.count()
        self._application = Application(self) if self.has_application else None
        self._writes: list[tuple[Span, str, list[str]]] = []  # with the stream and the texts
        self._deletions: list[tuple[Span, set[str], set[str]]] = []  # with the certain and the possible texts
        self._follows: dict[str, set[str]] = {}  # for each text, those that its writer had deleted before
        self._ids: dict[str, str] = {}
        self._emptied: set[str] = set()  # the streams that a deletion may have taken as a whole
        self._time = 0

    def clock(self) -> int:
        self._time = max(self._time + 1, 1_700_000_000_000_000 + int(time.monotonic() * 1e6))
        return self._time

    async def run(self) -> None:
        try:
            for _ in range(self.random.choice([2, 3, 3])):
                await self._join()
            if self._application is not None:
                await self._application.begin(self.machines)
            for _ in range(self.random.choice([40, 80, 120] if self._places is None else [40, 60])):
                await self._step()
            await self._judge(await self._settle())
            await self._join()
            await self._judge(await self._settle())
        finally:
            for machine in self.machines:
                if machine.node is not None:
                    await machine.stop()
                if machine.keys is not None:
                    machine.keys.close()
        for machine in self.machines:
            if isinstance(machine.place, Path):
                assert (found := verify_journal(machine.place / "journal.db")).is_whole, f"{machine.name}: {found}"

    async def _join(self) -> None:
        name, others = f"n{len(self.machines)}", [each.name for each in self.machines]
        peers = self.random.sample(others, min(len(others), self.random.choice([1, 2])))
        self.machines.append(machine := Machine(self, name, peers, self._places and self._places(name)))
        await machine.start()

    async def _step(self) -> None:
        machine = self.random.choice(self.machines)
        weights = WEIGHTS | (CRASHES if self._places is None else {}) | {"act": 25 * self.has_application}
        action = self.random.choices(list(weights), list(weights.values()))[0]
        machine.disarm()
        if machine.node is not None:
            await getattr(self, f"_do_{action}")(machine)
        elif self.random.random() < 0.4:
            await machine.start()

    # What happens.

    async def _do_write(self, machine: Machine) -> None:
        choose, (log_id, before), calls, written = self.random, _end_of(machine.node), [], []
        for stream in choose.sample(STREAMS, choose.randint(1, 4)):
            if stream not in machine.handles or choose.random() < 0.2:
                follows = choose.choice(["journal", "observed"])
                machine.handles[stream] = machine.node.journal.replicated_event_stream(stream, Noted, follows=follows)
            texts = [f"<text {next(self.numbers)}>" for _ in range(choose.choice([1, 1, 1, 3]))]
            options = choose.choice([{}, {}, {"tags": "t"}, {"event_id": f"id {texts[0][1:-1]}"}])
            calls.append(machine.handles[stream].persist([Noted(each) for each in texts], **options))
            written.append((stream, texts))
        for (stream, texts), reply in zip(written, await asyncio.gather(*calls), strict=True):
            self._writes.append((Span(log_id, before, _end_of(machine.node)[1]), stream, texts))
            for record in reply.records:
                assert self._ids.setdefault(record.id, record.data.text) == record.data.text, "an id was used twice"
                self._follows[record.data.text] = set(machine.deleted)
            assert all(isinstance(each.data, Noted) for each in reply.concurrent_updates)

    async def _do_delete(self, machine: Machine, *, is_killed: bool = False) -> None:
        node, choose = machine.node, self.random
        kind = choose.choice(["stream", "stream", "prefix", "age", "age", "old streams"])
        name = choose.choice(STREAMS[:4]) if kind == "stream" else choose.choice(["x/", "y/"])
        streams = [each for each in STREAMS if each.startswith(name)]
        vector, (log_id, before) = node.journal.store.vector, _end_of(node)
        held = [await machine.records(stream) for stream in streams]
        if not (times := sorted(each.timestamp for records in held for each in records)):
            return
        limit = choose.choice(times)
        certain = {each.data.text for records in held for each in _chosen(records, kind, limit)}
        if kind == "stream":
            call = node.journal.delete_stream(name, replicated=True)
        else:
            age = {} if kind == "prefix" else {"older_than": limit}
            call = node.journal.delete_events(prefix=name, whole_streams=kind != "age", replicated=True, **age)
        await (self._killed(machine, call) if is_killed else call)

        # The call has chosen the same events only if nothing has arrived meanwhile.
        after = node.journal.store.vector
        is_alone = not set(after.beyond(vector)) - {log_id}
        is_exact = is_alone and not is_killed and node.snapshot_progress is None
        possible = (
            set() if is_exact else {text for _, stream, texts in self._writes if stream in streams for text in texts}
        )
        if not is_exact and (is_killed or kind in ("age", "old streams")):
            possible, certain = certain if is_alone else possible, set()
        self._deletions.append((Span(log_id, before, after[log_id]), certain, possible))
        self._emptied.update(() if kind == "age" else streams)
        if is_exact:
            self.happened["exact deletions"] += 1
            machine.deleted |= certain
            assert not await machine.texts(*streams) & certain, f"{machine.name} still shows what it has deleted"

    async def _killed(self, machine: Machine, call) -> None:
        task = asyncio.ensure_future(call)
        if machine.store is not None:
            machine.store.calls_left = self.random.randint(1, 60)
            await asyncio.wait([task])
        else:
            await asyncio.sleep(self.random.random() * 0.03)
        self.happened["kills within a deletion"] += machine.node is None or not task.done()
        task.cancel()
        await asyncio.wait([task])
        await machine.stop(abruptly=True)
        with suppress(asyncio.CancelledError, JournalClosedError):
            task.result()

    async def _do_kill(self, machine: Machine) -> None:
        await self._do_delete(machine, is_killed=True)

    async def _do_arm(self, machine: Machine) -> None:
        machine.store.calls_left = self.random.randint(1, 80)
        if self.random.random() < 0.5:
            self.network.heal()
        await asyncio.sleep(0.3)

    async def _do_glimpse(self, machine: Machine) -> None:
        """Interrupt the next snapshot by a cut or a crash."""
        parts_left, crashes = self.random.randint(1, 3), self.random.random() < 0.5

        def on_part() -> None:
            nonlocal parts_left
            if (parts_left := parts_left - 1) == 0:
                self.happened["interrupted snapshots"] += 1
                if crashes:
                    machine.store.calls_left = self.random.randint(1, 50)
                for other in [] if crashes else self.machines:
                    self.network.cut(machine.name, other.name)

        machine.store.on_part = on_part
        self.network.heal()
        await asyncio.sleep(1.5)

    async def _do_cut(self, machine: Machine) -> None:
        others = [each for each in self.machines if each is not machine]
        for other in others if self.random.random() < 0.6 else others[:1]:
            self.network.cut(machine.name, other.name)

    async def _do_heal(self, _: Machine) -> None:
        self.network.heal()

    async def _do_join(self, _: Machine) -> None:
        if len(self.machines) < 5:
            await self._join()

    async def _do_keys(self, machine: Machine) -> None:
        await machine.node.replicator.update("count", GCounter, GCounter.increment)
        await machine.node.replicator.free_room()

    async def _do_wait(self, _: Machine) -> None:
        await asyncio.sleep(self.random.choice([0.01, 0.05, 0.15, 0.6]))

    async def _do_stop(self, machine: Machine) -> None:
        await machine.stop(abruptly=self.random.random() < 0.5)

    async def _do_backup(self, machine: Machine) -> None:
        await machine.save_or_restore(restores=False)

    async def _do_restore(self, machine: Machine) -> None:
        self.happened["restores"] += await machine.save_or_restore(restores=True)

    async def _do_act(self, machine: Machine) -> None:
        await self._application.act(machine)

    # What must hold.

    async def _do_look(self, machine: Machine) -> None:
        """What a replica has dropped never returns, and it never shows what followed a deletion beside its victims."""
        shown, store, was_applying = set(), machine.node.journal.store, _is_applying(machine.node)
        vector = store.vector
        for stream in STREAMS:
            texts, again = await machine.texts(stream), await machine.texts(stream)
            for text in texts:
                assert not self._follows.get(text, set()) & again, f"{machine.name} shows {text} beside deleted events"
            shown |= texts
        assert not shown & machine.gone, f"{machine.name} shows {shown & machine.gone} again"
        if not was_applying and not _is_applying(machine.node):
            held = {text for span, _, texts in self._writes if span.is_in(vector) for text in texts}
            named = [certain | possible for span, certain, possible in self._deletions if span.may_be_in(store.vector)]
            assert not (lacking := held - shown - set().union(*named)), f"{machine.name} lacks {lacking} for no reason"
        machine.gone |= machine.seen - shown
        machine.seen |= shown

    async def _settle(self) -> VersionVector:
        self.network.heal()
        for machine in self.machines:
            machine.disarm()
        for machine in self.machines:
            if machine.node is None:
                await machine.start()
            for other in self.machines:
                if other.name < machine.name and other.name not in machine.node.peer_addresses:
                    machine.node.add_peer(other.name)
        nodes, deadline = (
            [each.node for each in self.machines],
            time.monotonic() + (40 if self._places is None else 200),
        )
        while True:
            await asyncio.sleep(self.calm_seconds if self.has_application else 0.1)  # keys of personal data follow
            vectors = {node.journal.store.vector for node in nodes}
            if len(vectors) == 1 and all(node._deletions.is_done and not node.snapshot_progress for node in nodes):
                return vectors.pop()
            assert time.monotonic() < deadline, f"no agreement: {[(n.forks, n.snapshot_progress) for n in nodes]}"

    async def _judge(self, vector: VersionVector) -> None:
        written, doubtful, deleted = {}, set(), set()
        for span, stream, texts in self._writes:
            written |= dict.fromkeys(texts if span.may_be_in(vector) else (), stream)
            doubtful.update(() if span.is_in(vector) else texts)
        held = written.keys() - doubtful
        for span, certain, possible in self._deletions:
            if span.may_be_in(vector):
                (deleted if span.is_in(vector) else doubtful).update(certain)
                doubtful |= possible
        first, *others = [await self._contents(machine) for machine in self.machines]
        assert all(each == first for each in others), "the replicas differ"
        left = {text for found in first.values() for text, *_ in found}
        assert not left & deleted, f"deleted events are back: {left & deleted}"
        assert not (lost := written.keys() - deleted - doubtful - left), f"events are lost: {lost}"
        for stream in {written[text] for text in held} - self._emptied:
            assert first[stream], f"cuts have left nothing of {stream}"
        self.happened["events that had to be gone"] += len(deleted & written.keys())
        self.happened["events that had to be left"] += len(written.keys() - deleted - doubtful)
        for machine in self.machines:
            entries = await whole_log(machine.node.journal.store)
            content = b"".join(each.body for each in entries)
            assert {text for text in written if text.encode() in content} == left, f"wrong log at {machine.name}"
            self.happened["thinned entries"] += sum(each.is_thinned for each in entries)
        if self._application is not None:
            await self._application.judge(self.machines, held)

    async def _contents(self, machine: Machine) -> dict[str, list]:
        await self._do_look(machine)
        contents = {}
        for stream in STREAMS:
            records = await machine.records(stream)
            dots = {(each._record.writer, each.version[each._record.writer]) for each in records}
            seen = {(name, n + 1) for each in records for name, count in each.version.items() for n in range(count)}
            try:
                strict = await machine.records(stream, skip_removed=False)
                assert (strict, seen) == (records, dots), f"{machine.name} takes the rest of {stream} for everything"
            except EventsRemovedError:
                assert seen != dots, f"{machine.name} refuses the complete stream {stream}"
                self.happened["streams without their beginning"] += 1
            contents[stream] = sorted((each.data.text, each.id, sorted(each.version.items())) for each in records)
        across = machine.node.journal.records(types=[Noted], skip_removed=True)
        texts = sorted([each.data.text async for each in across if each.stream_id in STREAMS])
        assert texts == sorted(text for found in contents.values() for text, *_ in found)
        assert not machine.node.forks
        return contents


def _end_of(node) -> tuple[str, int]:
    store = node.journal.store
    return store.log_id, store.vector[store.log_id]


def _is_applying(node) -> bool:
    return getattr(node.snapshot_progress, "phase", "") == "applying"


def _chosen(records: list, kind: str, limit) -> list:
    """Return the records of a stream that a kind of call deletes."""
    old = list(itertools.takewhile(lambda each: each.timestamp < limit, records))
    if kind != "age":
        return records if kind != "old streams" or old == records else []
    # A cut ends before the last record that ranks above all earlier ones, and begins a request.
    ranks = [(sum(each.version.values()), each.timestamp, each._record.writer) for each in records]
    places = range(1, min(len(old) + 1, len(ranks)))
    return records[
        : max([n for n in places if ranks[n] > max(ranks[:n]) and ranks[n][1:] != ranks[n - 1][1:]], default=0)
    ]


async def tell_on(seed: int, places: Places | None) -> Counter:
    """Tell a story, and return what has happened in it."""
    complaints = Complaints(happened := Counter())
    loggers = [logging.getLogger(name) for name in ("calliope", "replication")]
    levels = [logger.level for logger in loggers]
    try:
        for logger in loggers:
            logger.addHandler(complaints)
            logger.setLevel(logging.INFO)
        async with MemoryNetwork() as network, asyncio.timeout(500):
            await Story(seed, network, places, happened).run()
    finally:
        for logger, level in zip(loggers, levels, strict=True):
            logger.removeHandler(complaints)
            logger.setLevel(level)
    assert not complaints.found, complaints.found[:2]
    return happened


def tell(seed: int) -> Counter:
    """Tell a story in virtual time."""

    async def seeded() -> Counter:
        asyncio.get_running_loop().random.seed(seed)
        random.seed(seed)
        return await tell_on(seed, None)

    with simulated({**TIMERS, **CHANCE, **THREADS}):
        return asyncio.run(seeded(), loop_factory=VirtualLoop)


if __name__ == "__main__":
    total, start, count = Counter(), *map(int, sys.argv[1:3])
    for number in range(start, start + count):
        try:
            total += tell(number)
            print("story", number, "has passed", flush=True)
        except Exception:
            logging.getLogger(__name__).exception("story %d has failed", number)
    print(dict(total))
