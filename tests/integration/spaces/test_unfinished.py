"""A space loses no unfinished work by closing, and shares nothing with the caller that opened it."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import timedelta

import anyio
import pytest

from calliope import event, with_metadata
from calliope.domain import InMemory, Projection, Receptor, Send, Timers
from calliope.domain.reacting.leader_election import Turn
from calliope.domain.reacting.partitions import Division
from replication.spaces import Registry, SpaceUnavailableError, open_spaces
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in, items_at

pytestmark = pytest.mark.anyio


@event("spaces.invoiced")
@dataclass(frozen=True)
class Invoiced:
    pass


class Mail:
    """A service that is away until its fifth call, which comes after many times `idle_seconds`."""

    def __init__(self, kind: str) -> None:
        self.kind, self.calls, self.sent = kind, 0, 0

    async def send(self, *_, **__) -> None:
        self.calls += 1
        if self.calls < 5:
            raise ConnectionError("the mail server is away")
        self.sent += 1

    @asynccontextmanager
    async def running(self, space):
        journal = space.node.journal
        if self.kind == "receptor":
            options = {"events": Invoiced, "commands": Invoiced, "deliver": self.send}
            follower = Receptor(journal, "mail", lambda record: Send(record.data, to="office"), **options)
        else:
            follower = Projection("mail", journal, InMemory(list))
            follower.on(Invoiced)(self.send)
        async with follower.running():
            yield


@pytest.mark.parametrize("kind", ["receptor", "projection"])
async def test_work_that_outlasts_the_idle_time_is_finished_and_then_the_space_closes(tmp_path, kind):
    mail = Mail(kind)
    async with hub_in(tmp_path, running=mail.running, idle_seconds=0.05) as hub:
        await admitted(hub, "acme")
        async with hub.space("acme") as acme:
            await acme.node.journal.event_stream("invoices", Invoiced).persist(Invoiced())
            await until(lambda: mail.calls)  # the first reads of the follower may take longer than the idle time
        await until(lambda: mail.sent)
        await until(lambda: not hub.open_spaces)


@pytest.mark.parametrize(("kind", "step"), [("receptor", (Turn, "_save")), ("projection", (Division, "check"))])
async def test_a_follower_that_is_slow_to_start_keeps_its_space_open(tmp_path, monkeypatch, kind, step):
    is_starting, may_start, run_step, ended = anyio.Event(), anyio.Event(), getattr(*step), []

    async def slowly(*arguments) -> None:
        is_starting.set()
        await may_start.wait()
        await run_step(*arguments)

    @asynccontextmanager
    async def running(space):
        async with Mail(kind).running(space):
            yield
            ended.append(space.name)

    monkeypatch.setattr(*step, slowly)
    async with hub_in(tmp_path, running=running, idle_seconds=0.02) as hub:
        await admitted(hub, "acme")
        async with hub.space("acme"):
            await until(is_starting.is_set)
        await anyio.sleep(0.3)
        may_start.set()
        assert not ended
        await until(lambda: not hub.open_spaces)


async def test_a_space_whose_work_is_stuck_makes_room_for_a_due_one_and_is_opened_again(tmp_path):
    opened, has_tried = [], anyio.Event()

    async def never(*_, **__) -> None:
        has_tried.set()
        raise ConnectionError("the mail server is away")

    mail = Mail("receptor")
    mail.send = never

    @asynccontextmanager
    async def running(space):
        opened.append(space.name)
        timers = Timers(space.node.journal, "reminders")
        async with mail.running(space), timers.running():
            yield timers

    async with hub_in(tmp_path, running=running, idle_seconds=0.05, open_max=1) as hub:
        await admitted(hub, "acme")
        await admitted(hub, "zeta")
        async with hub.space("zeta") as zeta:
            await zeta.state.set("tea", after=timedelta(hours=1))
        async with hub.space("acme") as acme:
            await acme.node.journal.event_stream("invoices", Invoiced).persist(Invoiced())
            await until(has_tried.is_set)
            await hub.registry.tables.rows("UPDATE spaces SET due = 0 WHERE name = 'zeta'")
            opened.clear()
        await until(lambda: "zeta" in opened and "acme" in opened[opened.index("zeta") :])


async def test_the_application_of_a_space_gets_no_metadata_of_the_caller_that_opened_it(tmp_path):
    @asynccontextmanager
    async def running(space):
        await space.node.journal.event_stream("invoices", Invoiced).persist(Invoiced())
        yield

    async with hub_in(tmp_path, running=running) as hub:
        await admitted(hub, "acme")
        with with_metadata(user="a user of another customer"):
            async with hub.space("acme") as acme:
                assert (await acme.node.journal.records().run_first()).metadata == {}


@pytest.mark.parametrize("is_killed", [False, True])
async def test_a_space_whose_journal_is_missing_does_not_look_empty(tmp_path, caplog, monkeypatch, is_killed):
    monkeypatch.setattr(open_spaces, "FAILED_SECONDS", 0.0)
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret, tmp_path / "ana.db") as node:
            await add(node, "milk", 2)
            while_open = await hub.registry.tables.space("acme")
        [space] = await hub.registry.spaces()
    if is_killed:
        async with Registry.open(tmp_path / "hub") as registry:
            await registry.tables.rows("UPDATE spaces SET due = ?, stamp = ?", while_open.due, while_open.stamp)
    space.journal.parent.rename(tmp_path / "elsewhere")
    async with hub_in(tmp_path) as hub:
        for _ in range(2):
            with pytest.raises(SpaceUnavailableError, match="has failed"):
                await items_at(hub, "acme")
        assert f"{space.journal} is missing" in caplog.text
        assert not space.journal.parent.exists()
    space.journal.parent.mkdir()
    space.journal.touch()
    async with hub_in(tmp_path) as hub, device(hub, "acme", "ana", secret, tmp_path / "ana.db") as node:
        await node.wait_until_held(2, PATIENCE)
        assert await items_at(hub, "acme") == {"milk"}


async def test_the_registry_learns_that_a_device_has_left_while_the_space_is_in_use(tmp_path):
    async with hub_in(tmp_path, idle_seconds=0.05) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with hub.space("acme"), device(hub, "acme", "ana", secret) as ana:
            await add(ana, "milk", 2)
            await ana.leave(PATIENCE)
            with anyio.fail_after(PATIENCE):
                while (await hub.registry.devices("acme"))[0].state != "left":  # noqa: ASYNC110 - no event tells it
                    await anyio.sleep(0.02)
