"""The steps of a club's stories.

To add one, write a method with `@rule`: call the library inside `self.attempt`, then change the model. That gives the
step its kills, and `Club.check` runs after it. A new kind of durable write belongs in `interruptions.WRITES`.
"""

import sqlite3
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from copy import deepcopy
from datetime import timedelta
from functools import partial
from pathlib import Path

import anyio
import pytest

from calliope import AggregateClosedError, ConditionFailedError, EventsRemovedError, Query, RecordedEvent
from calliope.copying import back_up, restore
from calliope.domain import (
    AtLeastOnce,
    JournalOffsets,
    Outbox,
    OutboxError,
    ParkedEvents,
    Projection,
    ProjectionOutdatedError,
    ProjectionParkedError,
    Retention,
    RetentionRule,
)
from calliope.inspection import remains_of, wait_until_forgotten
from tests.property.choices import Choices
from tests.property.club.club import MEMBERS, STREAMS, WORKERS, Club, Trouble, trouble_within
from tests.property.club.interruptions import Process, point
from tests.property.club.model import Fact, Happened, History, Joined, Line, ReminderDue, Visited, line_of
from tests.property.club.worker import PROJECTIONS, TIDIED_CARD, VIEWS, Card, Worker
from tests.property.machines import rule

FLAG = (False, True)
PARTITIONS = (1, 2, 3)
ANYTHING = ("forget", "forget", "persist", "delete", "archive")

News = tuple[str, str, str]
"""The arguments of `Club.operate`."""

HANG_SECONDS = 300
"""After this long, a step counts as hanging."""


def new_events(choices: Choices) -> list[tuple[str, str | None, bool]]:
    """Choose events: each has a stream, a member or None, and may be bad."""
    return choices.several(lambda _: (choices.pick(STREAMS), choices.maybe(MEMBERS), not choices.below(4)), 1, 3)


def news(choices: Choices) -> list[News]:
    """Choose what the operator does."""
    kinds = ("persist", "persist", "persist", "forget", "forget", "delete")
    return choices.several(lambda _: (choices.pick(kinds), choices.pick(MEMBERS), choices.pick(STREAMS)), 1, 3)


def meanwhile(choices: Choices) -> list[News]:
    """Choose what the operator does between the read and the write of a decision."""
    kinds = ("persist", "persist", "persist", "archive", "archive", "forget", "delete")
    return choices.several(lambda _: (choices.pick(kinds), choices.pick(MEMBERS), choices.pick(STREAMS)), 0, 5)


class ClubStory(Club):
    async def begin(self, choices: Choices) -> None:
        await super().begin(choices)
        self.backups: list[tuple[Path, History]] = []
        await self.persist(1, new_events(choices), None)
        await self.work_in_partitions(0, choices.pick(PARTITIONS), [], None)

    async def end(self) -> None:
        await self.settle()
        await self.check()
        await self.check_no_marker()

    # Aggregates.

    @rule(worker=WORKERS, events=new_events, trouble=trouble_within(3), weight=3)
    async def persist(self, worker: int, events: list[tuple[str, str | None, bool]], trouble: Trouble | None) -> None:
        for stream_id, member, is_bad in events:
            self.workers[worker].wait_a_second()
            happened = self.new_event(member, is_bad=is_bad)
            execute = partial(self.workers[worker].cards.execute, stream_id, happened)
            if stream_id in self.history.closed:
                with pytest.raises(AggregateClosedError):
                    await execute()
                continue
            is_done, trouble = await self.attempt(worker, execute, trouble), None
            stored = [each for each in await self.records() if each.data.number == happened.number]
            assert stored or not is_done, "an acknowledged event is missing"
            self.history.facts += [Fact(stream_id, happened, each.position) for each in stored[:1]]
            await self.check_aggregate(self.workers[worker].cards, stream_id)

    @rule(worker=WORKERS, stream_id=STREAMS, trouble=trouble_within(2, "forget"))
    async def snapshot(self, worker: int, stream_id: str, trouble: Trouble | None) -> None:
        cards, snapshots = self.workers[worker].cards, self.workers[worker].journal.snapshots

        async def save() -> None:
            loaded = await cards.load(stream_id)
            await snapshots.save_snapshot(
                stream_id, loaded.state, sequence_number=loaded.version, keep=2, state_type=Card
            )

        if self.history.of_aggregate(stream_id):
            await self.attempt(worker, save, trouble)

    @rule(worker=WORKERS, member=MEMBERS, trouble=trouble_within(4), weight=2)
    async def forget(self, worker: int, member: str, trouble: Trouble | None) -> None:
        is_done = await self.attempt(worker, partial(self.workers[worker].journal.forget, member), trouble)
        if is_done or not await self.operator.journal.keyring.ids_of([member]):
            self.people.forget(member)

    @rule(worker=WORKERS, member=MEMBERS, at=[0, 1, 2], is_killed=FLAG, weight=2)
    async def snapshot_during_forget(self, worker: int, member: str, at: int, is_killed: bool) -> None:
        """At a point of `forget`, a worker that has seen no erasure yet saves a report with all addresses."""
        await self.start(1 - worker, self.workers[1 - worker].version)
        forgetting, snapshots = self.workers[worker], self.workers[1 - worker].journal.snapshots
        addresses = [line_of(each.data)[1] for each in await self.records()]

        async def save() -> None:
            await snapshots.save_snapshot("report", addresses, sequence_number=next(self.numbers), keep=1)
            if is_killed:
                await forgetting.kill()

        await forgetting.run(partial(forgetting.journal.forget, member), at, save)
        if forgetting.is_dead:
            await self.start(worker, forgetting.version)
        if not await self.operator.journal.keyring.ids_of([member]):
            self.people.forget(member)

    @rule(worker=WORKERS, stream_id=STREAMS)
    async def load_earlier(self, worker: int, stream_id: str) -> None:
        """Each earlier state is right or refused. It is refused only if one of its events is gone."""
        self.workers[worker].wait_a_second()
        cards, facts = self.workers[worker].cards, [each for each in self.history.facts if each.stream_id == stream_id]
        for fact in facts:
            earlier = [each for each in self.history.of_aggregate(stream_id) if each.position <= fact.position]
            try:
                loaded = await cards.load(stream_id, position=fact.position)
            except EventsRemovedError, AggregateClosedError:
                assert not fact.is_in_aggregate or not all(each.is_readable for each in earlier)
            else:
                assert fact.is_in_aggregate, f"{stream_id} is gone, but has the earlier state {loaded}"
                assert list(loaded.state.lines) == self.people.lines(earlier)

    @rule(worker=WORKERS, stream_id=STREAMS, trouble=trouble_within(3, "forget"))
    async def load_with_other_code(self, worker: int, stream_id: str, trouble: Trouble | None) -> None:
        """Another `evolve` with the same results replays the events that are left, and may replace a snapshot."""
        if stream_id not in self.history.closed:
            await self.attempt(worker, partial(self.workers[worker].new_cards(TIDIED_CARD).load, stream_id), trouble)
            self.workers[worker].wait_a_second()
            await self.check_aggregate(self.workers[worker].new_cards(TIDIED_CARD), stream_id)

    # The outbox.

    @rule(
        worker=WORKERS,
        member=MEMBERS,
        stream_id=STREAMS,
        meanwhile=["forget", "persist", "archive", "delete"],
        trouble=trouble_within(7, "forget"),
        weight=2,
    )
    async def relay(self, worker: int, member: str, stream_id: str, meanwhile: str, trouble: Trouble | None) -> None:
        """An application adds an event. If the first relay is killed, the operator works before the next one runs."""
        path, happened = self.places.folder / f"outbox-{next(self.numbers)}.db", self.new_event(member)
        with closing(self.places.open_keys()) as keys, closing(sqlite3.connect(path)) as connection, connection:
            outbox = Outbox(Happened, keys=keys)
            outbox.create_table(connection)
            outbox.add(connection, stream_id, happened)
        assert happened.email.encode() not in path.read_bytes()

        async def move() -> None:
            with suppress(OutboxError):  # the parked rows are checked below
                await outbox.relay(self.workers[worker].journal, path).catch_up()

        async def stored() -> list[Fact]:
            records = [each for each in await self.records() if each.data.number == happened.number]
            return [Fact(stream_id, happened, each.position) for each in records]

        await self.attempt(worker, move, trouble)
        self.history.facts += (first := await stored())
        await self.operate(meanwhile, member, stream_id)
        await self.attempt(worker, move, None)
        relay = outbox.relay(self.workers[worker].journal, path)
        if first or stream_id in self.history.closed:  # `check` notices a second event
            assert not await relay.parked() or meanwhile == "delete" or not first
            return
        for row in await relay.parked():
            assert meanwhile in ("archive", "delete")
            await relay.retry(row)
            await self.attempt(worker, move, None)
        (fact,) = await stored()
        self.history.facts.append(fact)

    # Decisions across streams.

    @rule(
        lambda club: not club.history.closed,
        worker=WORKERS,
        member=MEMBERS,
        meanwhile=meanwhile,
        trouble=trouble_within(2),
        weight=2,
    )
    async def decide(self, worker: int, member: str, meanwhile: list[News], trouble: Trouble | None) -> None:
        """Read the events of a member; after the operator's work, write to all streams unless there is a new one."""
        self.workers[worker].wait_a_second()
        journal, query = self.workers[worker].journal, Query(tags=f"member:{member}", types=Joined, skip_removed=True)
        seen = await journal.read(query)
        assert list(map(line_of, seen.events)) == self.people.lines(self.history.of_member(member))
        for each in meanwhile:
            await self.operate(*each)
        self.workers[worker].wait_a_second()
        is_outdated = any(fact.position > seen.position for fact in self.history.of_member(member))
        events = {stream_id: self.new_event(member) for stream_id in STREAMS}
        changes = [journal.event_stream(stream_id, Happened).change(each) for stream_id, each in events.items()]
        write = partial(journal.persist_all, *changes, unless=seen.changed)
        if is_outdated:
            with pytest.raises(ConditionFailedError):
                await write()
            return
        is_done = await self.attempt(worker, write, trouble)
        stored = [each for each in await self.records() if each.data in events.values()]
        assert len(stored) == len(STREAMS) * is_done
        self.history.facts += [Fact(each.stream_id, each.data, each.position) for each in stored]

    # Removal.

    @rule(worker=WORKERS, stream_id=STREAMS, trouble=trouble_within(6, "forget", "persist"))
    async def archive(self, worker: int, stream_id: str, trouble: Trouble | None) -> None:
        await self.attempt(worker, partial(self.workers[worker].journal.archive, stream_id=stream_id), trouble)

    @rule(worker=WORKERS, stream_id=STREAMS, trouble=trouble_within(4, "forget", "persist"))
    async def delete_old_events(self, worker: int, stream_id: str, trouble: Trouble | None) -> None:
        delete = partial(self.workers[worker].journal.delete_events, stream_id=stream_id, needs_snapshot=True)
        await self.attempt(worker, delete, trouble)
        left = {each.data.number for each in await self.records()}
        for fact in self.history.of_aggregate(stream_id):  # the library chooses them; the aggregate must still load
            fact.is_readable &= fact.number in left

    @rule(worker=WORKERS, stream_id=STREAMS, close=FLAG, trouble=trouble_within(10, "forget"))
    async def delete_stream(self, worker: int, stream_id: str, close: bool, trouble: Trouble | None) -> None:
        while not await self.attempt(
            worker, partial(self.workers[worker].journal.delete_stream, stream_id, close=close), trouble
        ):
            trouble = None
        self.note_deleted(stream_id)
        self.history.closed |= {stream_id} if close else set()

    @rule(worker=WORKERS, stream_id=STREAMS, trouble=trouble_within(12, "forget"))
    async def archive_stream(self, worker: int, stream_id: str, trouble: Trouble | None) -> None:
        while not await self.attempt(
            worker, partial(self.workers[worker].journal.archive, stream_id=stream_id, whole_streams=True), trouble
        ):
            trouble = None
        for fact in self.history.of_aggregate(stream_id):
            fact.is_in_aggregate = False
            self.history.closed.add(stream_id)

    @rule(lambda club: club.history.closed, worker=WORKERS, weight=3)
    async def reopen(self, worker: int) -> None:
        stream_id = min(self.history.closed)
        await self.workers[worker].journal.reopen_stream(stream_id)
        self.history.closed.remove(stream_id)

    # Projections.

    @rule(
        worker=WORKERS,
        names=[("ledger",), ("contacts",), ("mails",), PROJECTIONS],
        is_repaired=FLAG,
        news=news,
        trouble=trouble_within(24, *ANYTHING),
        weight=5,
    )
    async def catch_up(
        self, worker: int, names: tuple[str, ...], is_repaired: bool, news: list[News], trouble: Trouble | None
    ) -> None:
        for each in news:  # without work, there are no points
            await self.operate(*each)
        for name in names:
            await self._project(worker, name, "catch_up", is_repaired, trouble)

    @rule(worker=WORKERS, name=VIEWS, is_repaired=FLAG, trouble=trouble_within(24, *ANYTHING), weight=2)
    async def rebuild(self, worker: int, name: str, is_repaired: bool, trouble: Trouble | None) -> None:
        deleted = {fact.number for fact in self.history.facts if not fact.is_readable}
        if await self._project(worker, name, "rebuild", is_repaired, trouble):
            assert deleted.isdisjoint(dict(await self.rows(name))), f"{name} was rebuilt with deleted events"

    @rule(name=PROJECTIONS, second=["catch_up", "rebuild"], trouble=trouble_within(20, "forget"))
    async def race(self, name: str, second: str, trouble: Trouble | None) -> None:
        """Both workers do their work at the same time."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._project, 0, name, "catch_up", True, trouble)
            tasks.start_soon(self._project, 1, name, second if name in VIEWS else "catch_up", True, None)

    @rule(
        lambda club: any(fact.event.is_bad for fact in club.history.facts), worker=WORKERS, name=PROJECTIONS, weight=2
    )
    async def park_and_skip(self, worker: int, name: str) -> None:
        await self._project(worker, name, "catch_up", False, None)
        events = ParkedEvents(self.workers[1 - worker].journal)
        for parked in await events.all():
            await events.skip(parked)
            self.history.skipped.add((parked.follower.removeprefix("projection:"), self._bad_at(parked.position)))

    @rule(lambda club: not club.history.closed, member=MEMBERS, deletes=FLAG, trouble=trouble_within(8))
    async def remove_beside_parked(self, member: str, deletes: bool, trouble: Trouble | None) -> None:
        """While a view is parked, a rule deletes no event that it needs, and an erasure drops no row of others."""
        await self.settle()
        worker, (first, second) = self.newest, STREAMS
        if deletes:
            await self.operate("delete", member, first)
        await self.persist(worker, [(second, member, True)], None)
        assert not await self._project(worker, "contacts", "catch_up", False, None)
        await self.operate("persist", member, first)
        everything = RetentionRule(
            "delete", prefix="card-", older_than=timedelta(0), whole_streams=True, views_may_lose_rows=True
        )
        assert not (await Retention(self.operator.journal, everything).apply()).events
        others = {row for row in await self.rows("contacts") if row[1] and not row[1].startswith(f"{member}.")}
        await self.operate("forget", member, first)
        for each in (trouble, None):
            await self._project(worker, "contacts", "catch_up", False, each)
        assert others <= set(await self.rows("contacts")), "the erasure has dropped rows of other people"

    @rule(lambda club: not club.history.closed, worker=WORKERS, stream_id=STREAMS, keeps_personal_data=FLAG, weight=2)
    async def refuse_reminder(self, worker: int, stream_id: str, keeps_personal_data: bool) -> None:
        """A handler looks addresses up, and its error quotes them. The parked event is then skipped."""
        journal, name = self.workers[worker].journal, f"reminders-{next(self.numbers)}"
        target = AtLeastOnce(None, JournalOffsets(journal))
        reminders = Projection(name, journal, target, prefix=name, attempts=1, keeps_personal_data=keeps_personal_data)

        @reminders.on(ReminderDue)
        async def remind(record: RecordedEvent[ReminderDue], _: None) -> None:
            raise ValueError(f"no such mailbox: {(await self.workers[worker].cards.load(record.data.stream_id)).state}")

        async def run() -> None:
            due = await journal.event_stream(name, ReminderDue).persist(ReminderDue(stream_id))
            with pytest.raises(ProjectionParkedError, match="ValueError"):
                await reminders.catch_up()
            await reminders.skip(due.position)

        await self.attempt(worker, run, None)
        await self.check_no_marker()

    @rule(worker=WORKERS, name=VIEWS, trouble=trouble_within(24, *ANYTHING), weight=2)
    async def deploy(self, worker: int, name: str, trouble: Trouble | None) -> None:
        """A worker gets the newest version, or a new one if it has that. Then each worker tries one view."""
        await self.start(worker, max(self.workers[worker].version + 1, self.workers[self.newest].version))
        await self._project(worker, name, "catch_up", True, trouble)
        await self._project(1 - worker, name, "catch_up", True, None)

    @rule(name=VIEWS, at=[1, 2, 3], meanwhile=meanwhile, old_works=FLAG, weight=2)
    async def resume_rebuild(self, name: str, at: int, meanwhile: list[News], old_works: bool) -> None:
        """A new version is killed at an event. Unless a person is forgotten, it then repeats at most one batch."""
        await self.settle()
        index, before, after = 1 - self.newest, list[int](), list[int]()
        await self.start(index, self.workers[self.newest].version + 1)

        def die(worker: Worker, _: str, line: Line) -> None:
            before.append(line[0])
            worker.is_dead = len(before) > at

        self.workers[index].on_handled = die
        erasures = await self.operator.journal.erasures.count()
        await self._project(index, name, "catch_up", True, None)
        for each in meanwhile:
            await self.operate(*each)
        if old_works:
            await self._project(1 - index, name, "catch_up", True, None)
        await self.check()
        self.workers[index].on_handled = lambda _worker, _name, line: after.append(line[0])
        assert await self._project(index, name, "catch_up", True, None)
        self.workers[index].on_handled = self._note_handled
        if erasures == await self.operator.journal.erasures.count():
            assert len(set(before) & set(after)) <= self.batch, f"{name} has handled {before}, and then {after}"
        if all(what != "delete" for what, _, _ in meanwhile):
            projection = self.workers[index].projections[name]

            async def verify() -> None:
                assert await projection.verify() == []

            await self.attempt(index, verify, None)

    @rule(worker=WORKERS, partitions=PARTITIONS, news=news, trouble=trouble_within(30, *ANYTHING), weight=2)
    async def work_in_partitions(self, worker: int, partitions: int, news: list[News], trouble: Trouble | None) -> None:
        """A projection gets a number of partitions, and catches up. Only a kill repeats an event of a stream."""
        for each in news:
            await self.operate(*each)
        journal, history = self.workers[worker].journal, self.history
        target, through = AtLeastOnce(None, JournalOffsets(journal)), next(self.numbers)
        letters = Projection(
            "letters", journal, target, partitions=partitions, skip_removed=True, keeps_personal_data=False
        )

        @letters.on(Joined)
        @letters.on(Visited)
        async def send(record: RecordedEvent[Happened], _: None) -> None:
            await point()
            letter = record.stream_id, record.data.number
            if letter in history.letters and letter[1] not in history.doubtful:
                self.faults.append(f"letter {letter} was sent again")
            history.letters.append(letter)

        async def run() -> None:
            await letters.repartition()
            await letters.catch_up()

        with anyio.fail_after(HANG_SECONDS):
            if not await self.attempt(worker, run, trouble):
                history.doubtful |= set(dict(history.letters).values())
                return
        sent, history.doubtful = {number for _, number in history.letters}, set()
        assert sent >= {fact.number for fact in history.due("letters") if fact.number < through}

    @rule()
    async def settle(self) -> None:
        """With repaired code, one pass ends all erasures and all parking."""
        await self.catch_up(self.newest, PROJECTIONS, is_repaired=True, news=[], trouble=None)
        assert await ParkedEvents(self.operator.journal).all() == []
        for member in MEMBERS:
            remains = await remains_of(self.operator.journal, member)
            assert remains.keys or not remains, f"{member} is forgotten, but this remains: {remains}"
        leftovers = self.places.leftovers()
        assert not [each for each in self.people.forgotten if each.encode() in leftovers], "erased rows can be read"

    @rule(news=news, trouble=trouble_within(24))
    async def run_live(self, news: list[News], trouble: Trouble | None) -> None:
        """Both workers run all projections while the operator works. The one that is not the newest may be killed."""
        newest, is_over = self.newest, anyio.Event()

        async def run(worker: int) -> None:
            async with self._running(worker):
                await is_over.wait()

        with anyio.fail_after(HANG_SECONDS):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self.attempt, newest, partial(run, newest), None)
                tasks.start_soon(self.attempt, 1 - newest, partial(run, 1 - newest), trouble)
                for each in news:
                    await self.operate(*each)
                for name in PROJECTIONS:
                    await self._wait_for(newest, name)
                for member in MEMBERS:
                    if not await self.operator.journal.keyring.ids_of([member]):
                        await wait_until_forgotten(self.operator.journal, member, timeout=HANG_SECONDS)
                        rows = repr([await self.rows(name) for name in VIEWS])
                        assert f"{member}." not in rows, f"nothing remains, but {member} can be read: {rows}"
                is_over.set()
        self.unsettled.clear()
        through = next(self.numbers)
        self.check_no_gap("mails", self.history.mailed, through)
        for name in VIEWS:
            self.check_no_gap(name, list(dict(await self.rows(name))), through)

    # Backups.

    @rule(trouble=trouble_within(4), weight=2)
    async def back_up(self, trouble: Trouble | None) -> None:
        folder = self.places.folder / f"backup-{next(self.numbers)}"
        if await self.survives(Process(), partial(back_up, self.url, folder, archive=self.archive_url), trouble):
            self.backups.append((folder, deepcopy(self.history)))
        else:
            assert not folder.exists()

    @rule(lambda club: club.backups, age=[0, 0, 1], news=news, trouble=trouble_within(6), weight=2)
    async def restore(self, age: int, news: list[News], trouble: Trouble | None) -> None:
        """The journal and its archive go back. Keys and views stay, and the journal gets events before they run."""
        folder, history = self.backups[max(len(self.backups) - 1 - age, 0)]
        self.url, self.archive_url = self.places.new_url(), self.places.new_url()
        while not await self.survives(Process(), partial(restore, folder, self.url, archive=self.archive_url), trouble):
            trouble = None
        self.history, self.unsettled = deepcopy(history), set(VIEWS)
        await self.start_all([worker.version for worker in self.workers])
        for each in news:
            await self.operate(*each)

    async def _project(self, index: int, name: str, method: str, is_repaired: bool, trouble: Trouble | None) -> bool:
        """Call `catch_up` or `rebuild`, and check the outcome. Return whether the call has returned."""
        worker, outcome = self.workers[index], list[Exception | None]()
        worker.is_repaired = is_repaired
        forgotten, built = set(self.people.forgotten), self.built.get(name, 0)
        through = max([fact.number for fact in self.history.facts], default=0)

        async def call() -> None:
            try:
                outcome.append(await getattr(worker.projections[name], method)())
            except (ProjectionParkedError, ProjectionOutdatedError) as error:
                outcome.append(error)

        with anyio.fail_after(HANG_SECONDS):
            if not await self.attempt(index, call, trouble):
                return False
        if isinstance(outcome[0], ProjectionOutdatedError):
            assert worker.version < self.workers[self.newest].version
            return False
        assert worker.version >= built, f"an old worker has not stood back from {name}"
        if isinstance(outcome[0], ProjectionParkedError):
            assert not is_repaired
            assert (name, self._bad_at(outcome[0].position)) not in self.history.skipped, "a skipped event is parked"
            return False
        if name == "mails":
            self.check_no_gap(name, self.history.mailed, through)
            self.history.may_repeat = self.mailer = None
            return True
        self.built[name] = max(self.built[name], worker.version)
        self.unsettled.discard(name)
        rows = await self.rows(name)
        self.check_no_gap(name, [number for number, _ in rows], through)
        if is_repaired and worker.version == self.workers[self.newest].version:  # else the rebuild may have failed
            assert forgotten.isdisjoint(email for _, email in rows), f"{name} has a forgotten person: {rows}"
        return True

    def _bad_at(self, position: int) -> int:
        numbers = [fact.number for fact in self.history.facts if fact.position == position and fact.event.is_bad]
        assert numbers, f"position {position} is parked, but has no bad event"
        return numbers[0]

    @asynccontextmanager
    async def _running(self, worker: int) -> AsyncIterator[None]:
        self.workers[worker].is_repaired = True
        async with AsyncExitStack() as stack:
            for projection in self.workers[worker].projections.values():
                await stack.enter_async_context(projection.running())
            yield

    async def _wait_for(self, worker: int, name: str) -> None:
        head = await self.operator.journal.head()
        while True:
            with suppress(ProjectionParkedError):  # until the repaired code has handled that event
                return await self.workers[worker].projections[name].wait_for(head)
            await anyio.sleep(0.05)
