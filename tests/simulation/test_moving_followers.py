"""A follower's home moves, is killed, loses its disk or is restored, at random moments, while all sites write.

Before a move, the program stops cleanly, also between the commands of one event, or ends by SIGTERM or by a kill.
No effect may be lost. An effect may come again only if its program ended just then, or lost its disk within seconds.
"""

from collections import defaultdict
from dataclasses import dataclass
from itertools import count, pairwise
from random import Random

import anyio
import pytest

from calliope.domain import AtLeastOnce, JournalOffsets, ParkedEvents, Projection, Receptor, Send
from calliope.domain.reacting.moves import reporting
from calliope.domain.reacting.moves.marks import Series
from tests.helpers.scale import scaled
from tests.helpers.waiting import until
from tests.simulation.node_stories import copy_of
from tests.unit.replication.homes.box_office import Sold, settle
from tests.unit.replication.nodes.operation.clusters import in_virtual_time

SITES = ["berlin", "lisbon", "oslo"]
REPEATED_SECONDS = {"kill": 1.0, "lose": reporting.MARK_SECONDS + 2, "restore": reporting.MARK_SECONDS + 2}
STOPS = ["move", "move within an event"]
SIGNALS = ["move after SIGTERM", "move after a kill"]
"""Without a handler for SIGTERM, no code runs after either signal. SIGTERM finds the follower idle, a kill at work."""

READERS = [f"reader-{number}" for number in range(6)]


@dataclass
class Mail:
    number: int
    part: str


class Story:
    def __init__(self, cluster, kind: str, seed: int) -> None:
        self.cluster, self.kind, self.random = cluster, kind, Random(seed)
        self.options = {"after": self.random.choice([0, "now"]), "partitions": self.random.choice([1, 1, 3])}
        self.parts = ["mail"] if kind == "projection" else ["buyer", "seller"]
        self.times = defaultdict(list)  # of each effect
        self.faults: list[tuple[float, float]] = []  # the times at which effects may have been forgotten
        self.failing: set[tuple[int, str]] = set()
        self.numbers = count()
        self.newsletters: set[int] = set()  # the sales that a receptor sends to all readers, one after another
        self.live = None  # the journal whose effects count: a killed follower does nothing more

    def parts_of(self, number: int) -> list[str]:
        return READERS if number in self.newsletters else self.parts

    def commands_for(self, record) -> list[Send]:
        number, stream_id = record.data.seats, record.stream_id
        if number in self.newsletters:
            return [Send(Mail(number, part), to="list") for part in READERS]
        return [Send(Mail(number, part), to=f"{part} {stream_id}") for part in self.parts]

    def follower(self, home: str, site: str = ""):
        journal = self.cluster.nodes[site or home].journal

        async def send(number: int, part: str) -> None:
            await anyio.sleep(self.random.random() / 5)
            if (number, part) in self.failing:
                raise ValueError("no such address")
            if self.live is journal:
                self.times[number, part].append(anyio.current_time())

        options = self.options | {"home": home, "attempts": 1}
        if self.kind == "receptor":
            return Receptor(
                journal,
                "mails",
                self.commands_for,
                events=Sold,
                commands=Mail,
                deliver=lambda to, mail, command_id: send(mail.number, mail.part),
                **options,
            )
        target = AtLeastOnce(None, JournalOffsets(journal))
        mails = Projection("mails", journal, target, depends_on_order=False, **options)
        mails.on(Sold)(lambda record, _: send(record.data.seats, "mail"))
        return mails

    async def sell(self, seconds: float) -> None:
        """Write at all sites at once, so that their journals have different orders."""
        end = anyio.current_time() + seconds
        while anyio.current_time() < end:
            await anyio.sleep(self.random.random() / 2)
            for _ in range(self.random.randint(1, 4)):
                site, number = self.random.choice(SITES), next(self.numbers)
                if self.random.random() < 0.02:
                    self.failing.add((number, self.random.choice(self.parts)))
                await self.write(site, number)

    async def write(self, site: str, number: int) -> None:
        stream = self.cluster.nodes[site].journal.replicated_event_stream(
            f"hall-{self.random.randrange(6)}", Sold, replica_id=site, follows="journal"
        )
        await stream.persist(Sold(number))

    async def begin_newsletter(self, home: str) -> None:
        """Return when a receptor has sent some commands of one event, and may have parked one."""
        self.newsletters.add(number := next(self.numbers))
        if self.random.random() < 0.7:
            self.failing.add((number, self.random.choice(READERS[:2])))
        await self.write(home, number)
        await until(lambda: self.times[number, READERS[2]], pause=0.01)

    async def turn(self, home: str) -> str:
        """Run at a home until something happens to it; return the next home."""
        cluster, others = self.cluster, [each for each in SITES if each != home]
        self.live, backup = cluster.nodes[home].journal, copy_of(cluster.stores[home])
        fault = self.random.choice([*STOPS, *SIGNALS, *REPEATED_SECONDS])
        async with self.follower(home).running():
            await anyio.sleep(0.5)
            await self.sell(self.random.uniform(0, 8))
            backup = copy_of(cluster.stores[home]) if self.random.random() < 0.5 else backup
            if self.random.random() < 0.5:
                self.failing.clear()
            await self.sell(self.random.uniform(0, 16))
            if fault == "move within an event" and self.kind == "receptor":
                await self.begin_newsletter(home)
            if fault == "move after SIGTERM":
                await anyio.sleep(2)
            if fault not in STOPS:
                now, self.live, killed = anyio.current_time(), None, copy_of(cluster.stores[home])
                self.faults.append((now - REPEATED_SECONDS["kill" if fault in SIGNALS else fault], now))
                cluster.part([home], others)
        if fault not in STOPS:
            await cluster.stop(home)
            cluster.network.heal()
            cluster.stores[home] = {"lose": None, "restore": backup}.get(fault, killed)
            await cluster.start(home, *others)
        if fault in SIGNALS:  # the first step of a move
            await settle()  # the journal is a copy, so its node catches up first
            async with self.follower(others[0], site=home).running():
                await anyio.sleep(1)
        await self.sell(2)
        await settle()
        if fault != "kill":
            home = self.random.choice(SITES)
            await self.follower(home).take_over(resume=True)
        return home

    async def run(self) -> None:
        await self.cluster.form(SITES)
        home = "berlin"
        async with self.follower(home).running():
            await settle()
        for _ in range(7):
            home = await self.turn(home)
        self.live = journal = self.cluster.nodes[home].journal
        self.failing.clear()
        async with self.follower(home).running():
            await anyio.sleep(100)
            for parked in await ParkedEvents(journal).all():
                await ParkedEvents(journal).retry(parked)
            await anyio.sleep(100)
        numbers = [record.data.seats async for record in journal.records(types=Sold, event_type=Sold)]
        assert len(numbers) > 100
        lost = [(number, part) for number in numbers for part in self.parts_of(number) if not self.times[number, part]]
        assert not lost, "effects were lost"
        repeated = [
            effect
            for effect, times in self.times.items()
            for earlier, later in pairwise(times)
            if not any(start <= earlier <= end < later for start, end in self.faults)
        ]
        assert not repeated, "effects were repeated"


@pytest.mark.parametrize("seed", range(scaled(20)))
@pytest.mark.parametrize("kind", ["projection", "receptor"])
@in_virtual_time
async def test_no_effect_is_lost_and_only_the_last_ones_before_a_fault_are_repeated(cluster, kind, seed):
    await Story(cluster, kind, seed).run()


def _all_listed(series: Series) -> set[str]:
    return {command_id for mark in series._answering for command_id in mark.answered}


async def _nothing(*_) -> None:
    pass


@pytest.mark.parametrize(
    ("owner", "name", "fault", "finding"),
    [
        (reporting.Reporter, "_list_parked", _nothing, "lost"),
        (reporting.Reporter, "report_at_last", _nothing, "repeated"),
        (reporting, "MARK_SECONDS", 60, "repeated"),
        (reporting.Reporter, "report_leaving", _nothing, "repeated"),
        pytest.param(Series, "answered", property(_all_listed), "lost", marks=pytest.mark.release_check),
    ],
    ids=[
        "parked work is not listed",
        "no last mark",
        "rare marks",
        "no report on leaving",
        "parked counts as answered",
    ],
)
def test_a_planted_fault_is_found(monkeypatch, owner, name, fault, finding):
    monkeypatch.setattr(owner, name, fault)
    with pytest.raises(AssertionError, match=f"effects were {finding}"):  # noqa: PT012 - one of the stories finds it
        for seed in range(8):
            test_no_effect_is_lost_and_only_the_last_ones_before_a_fault_are_repeated(kind="receptor", seed=seed)
