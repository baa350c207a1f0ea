"""`Club`: two workers, an operator and the model, with the invariants that hold after every step. It has no rules."""

import logging
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from io import StringIO
from itertools import count

import pytest

from calliope import AggregateClosedError, RecordedEvent, UntypedEvent
from calliope.domain import Repository
from calliope.inspection import remains_of
from tests.property.choices import Choices
from tests.property.club.interruptions import Action, Process
from tests.property.club.model import MARKER, Fact, Happened, History, Joined, Line, People, Visited, line_of
from tests.property.club.places import Files
from tests.property.club.worker import PROJECTIONS, VIEWS, Card, Worker
from tests.property.machines import Machine

STREAMS = ("card-1", "card-2")
MEMBERS = ("ada", "bob", "eve", "joe")
WORKERS = (0, 1)


@dataclass(frozen=True)
class Trouble:
    """What happens after `at` points of a step: a kill, or the operator does something with a member or a stream."""

    at: int
    what: str = "kill"
    member: str = MEMBERS[0]
    stream_id: str = STREAMS[0]


def trouble_within(points: int, *others: str) -> Callable[[Choices], Trouble | None]:
    """Return an argument for a step of up to so many points: no trouble, a kill, or one of the others."""

    def choose(choices: Choices) -> Trouble | None:
        what = choices.pick([None, "kill", choices.pick(others or [None])])
        at = choices.below(choices.between(min(points, 3), points))  # most steps have far fewer points than the longest
        return what and Trouble(at, what, choices.pick(MEMBERS), choices.pick(STREAMS))

    return choose


class Club(Machine):
    """The state of one story.

    Attributes:
        faults: what handlers have noticed.
        mailer: the worker whose last mail may still be in progress.
        built: for each view, the highest version that is known to have built it.
        unsettled: the views that have not caught up since a restore, so that they may show the journal before it.
    """

    new_places: Callable[[AsyncExitStack], Files] = Files

    async def begin(self, choices: Choices) -> None:
        self.stack, self.workers = AsyncExitStack(), list[Worker]()
        self.places = type(self).new_places(self.stack)
        self.log = StringIO()
        logging.getLogger().addHandler(handler := logging.StreamHandler(self.log))
        self.stack.callback(logging.getLogger().removeHandler, handler)
        self.url, self.archive_url = self.places.new_url(), self.places.new_url()
        self.history, self.people, self.numbers = History(), People(), count(1)
        self.batch, self.faults = choices.pick([1, 2, 100]), list[str]()
        self.mailer: Process | None = None
        self.built, self.unsettled = dict.fromkeys(VIEWS, 1), set[str]()
        await self.start_all([1, 1, 1])
        for member in MEMBERS:
            await self.operate("persist", member, choices.pick(STREAMS))
        for name in PROJECTIONS:  # a journal cannot know a view whose projection it has never seen
            await self.workers[0].run(self.workers[0].projections[name].catch_up)

    async def close(self) -> None:
        async with self.stack:
            for worker in self.workers:
                await worker.close()

    # Processes.

    @property
    def operator(self) -> Worker:
        """A third process, which is never killed and runs no projection."""
        return self.workers[-1]

    @property
    def newest(self) -> int:
        """A worker with the highest version."""
        return max(WORKERS, key=lambda index: self.workers[index].version)

    async def start_all(self, versions: list[int]) -> None:
        for worker in self.workers:
            await worker.close()
        self.workers = [Worker(version, self._note_handled) for version in versions]
        for worker in self.workers:
            await worker.open(self.places, self.url, self.archive_url, self.batch)

    async def start(self, index: int, version: int) -> None:
        await self.workers[index].close()
        self.workers[index] = Worker(version, self._note_handled)
        await self.workers[index].open(self.places, self.url, self.archive_url, self.batch)

    async def attempt(self, index: int, action: Action, trouble: Trouble | None) -> bool:
        """Let a worker do something. If it is killed, start it again and return False."""
        worker = self.workers[index]
        if await self.survives(worker, action, trouble):
            return True
        await self.start(index, worker.version)
        return False

    async def survives(self, process: Process, action: Action, trouble: Trouble | None) -> bool:
        """Let a process do something, and return whether it still lives."""

        async def interrupt() -> None:
            if trouble.what != "kill":
                await self.operate(trouble.what, trouble.member, trouble.stream_id)
                return
            await process.kill()
            if self.mailer is process:
                self.history.may_repeat = self.history.mailed[-1]

        await (process.run(action) if trouble is None else process.run(action, trouble.at, interrupt))
        assert not self.faults
        return not process.is_dead

    async def operate(self, what: str, member: str, stream_id: str) -> None:
        """Let the operator do something, without trouble."""
        journal = self.operator.journal
        self.operator.wait_a_second()
        match what:
            case "forget":
                await journal.forget(member)
                self.people.forget(member)
            case "persist" if stream_id not in self.history.closed:
                happened = self.new_event(member)
                done = await self.operator.cards.execute(stream_id, happened)
                self.history.facts.append(Fact(stream_id, happened, done.position))
            case "delete":
                self.note_deleted(stream_id)
                await journal.delete_stream(stream_id)
            case "archive":
                await journal.archive(stream_id=stream_id)

    # The model.

    def new_event(self, member: str | None, *, is_bad: bool = False) -> Happened:
        if member is None:
            return Visited(next(self.numbers), is_bad)
        return Joined(next(self.numbers), is_bad, member, self.people.addresses_of(member)[-1])

    def note_deleted(self, stream_id: str) -> None:
        for fact in self.history.facts:
            if fact.stream_id == stream_id:
                fact.is_readable = fact.is_in_aggregate = False

    def _note_handled(self, worker: Worker, name: str, line: Line) -> None:
        """Note faults; raising them would only park the event."""
        history, number = self.history, line[0]
        if (name, number) in history.skipped:
            self.faults.append(f"{name} has handled the skipped event {number}")
        if name == "mails":
            if number in history.mailed and number != history.may_repeat:
                self.faults.append(f"mail {number} was sent again")
            history.mailed.append(number)
            history.may_repeat, self.mailer = None, worker

    # Invariants.

    async def records(self) -> list[RecordedEvent[Happened]]:
        self.operator.wait_a_second()
        return await self.operator.journal.records(prefix="card-", event_type=Happened, skip_removed=True).run_collect()

    async def rows(self, name: str) -> list[Line]:
        """Return the rows of a view. One version has written all of them, and no newer one has built the view."""
        built = self.built[name]  # before the query, because a worker may switch the view meanwhile
        rows = await self.operator.views[name].fetch(f"SELECT number, email, version FROM {name} ORDER BY number")
        versions = {row.version for row in rows}
        assert len(versions) <= 1, f"several versions have written {name}: {rows}"
        assert min(versions, default=built) >= built, f"an old version has written {name}: {rows}"
        self.built[name] = max([self.built[name], *versions])
        return [(row.number, row.email) for row in rows]

    async def check(self) -> None:
        records, facts = await self.records(), [fact for fact in self.history.facts if fact.is_readable]
        assert [line_of(each.data) for each in records] == self.people.lines(facts), "the journal differs"
        assert [each.position for each in records] == [fact.position for fact in facts], "positions have changed"
        for stream_id in STREAMS:
            await self.check_aggregate(self.operator.new_cards(), stream_id)
        self.check_no_gap("mails", sorted(set(self.history.mailed)))
        views = {name: await self.rows(name) for name in VIEWS}
        for name in sorted(views.keys() - self.unsettled):
            self.check_view(name, views[name])
        readable = repr([records, views]).encode() + self.places.leftovers()
        for member in MEMBERS:
            if found := [each for each in self.people.addresses_of(member) if each.encode() in readable]:
                assert await remains_of(self.operator.journal, member), f"nothing remains, but {found} can be read"
        report = await self.operator.journal.snapshots.load_snapshot("report", list[str])
        assert report is None or self.people.forgotten.isdisjoint(report.state), "a snapshot has a forgotten person"

    async def check_no_marker(self) -> None:
        """No erasure reaches plain text in a journal or a log, so no address may ever get there."""
        own = self.operator.journal.records(prefix="calliope:", event_type=UntypedEvent, skip_removed=True)
        assert MARKER not in repr([each.data async for each in own]), "an event of the library has an address"
        assert MARKER.encode() not in self.places.journal_files(), "a journal's file has an address"
        assert MARKER not in self.log.getvalue(), "the log has an address"

    async def check_aggregate(self, cards: Repository[Card, Happened, Happened], stream_id: str) -> None:
        if stream_id in self.history.closed:
            with pytest.raises(AggregateClosedError):
                await cards.load(stream_id)
        else:
            lines = list((await cards.load(stream_id)).state.lines)
            assert lines == self.people.lines(self.history.of_aggregate(stream_id)), f"{stream_id} differs"

    def check_view(self, name: str, rows: list[Line]) -> None:
        """A view has each event once, as it was written or as a reader gets it now."""
        facts, numbers = self.history.facts, [number for number, _ in rows]
        assert len(set(numbers)) == len(numbers), f"{name} has an event twice: {rows}"
        known = {*self.people.lines(facts), *[line_of(fact.event) for fact in facts]}
        assert known.issuperset(rows), f"{name} has rows without events: {set(rows) - known}"
        self.check_no_gap(name, numbers)

    def check_no_gap(self, name: str, numbers: list[int], through: int = 0) -> None:
        """A projection has handled all its events before its last one, and up to a number."""
        due = [number for number, email in self.people.lines(self.history.due(name)) if email or name != "contacts"]
        missing = [number for number in due if number <= max([through, *numbers]) and number not in numbers]
        assert not missing, f"{name} lacks the events {missing}"
