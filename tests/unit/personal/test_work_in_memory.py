"""Work that waits in memory during `forget` must not bring the data back: the next event would get a new key."""

import anyio
import pytest

from calliope import Journal
from calliope.domain import ParkedEvents, Process, ProcessManager, Receptor, Send
from calliope.flow import Backoff
from tests.unit.personal.people import ADA, Moved, Registered
from tests.unit.personal.welcoming import Welcome
from tests.unit.retention.journals import stored

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture
async def journal(anyio_backend):
    async with Journal.open("memory://", keys="memory://") as journal:
        yield journal


class Post:
    """Notes the addresses of commands. The first one waits until `answers` is set, and then raises `error`."""

    def __init__(self, error: Exception | None = None) -> None:
        self.addresses: list[str] = []
        self.answers = anyio.Event()
        self._error = error
        self._called = anyio.Event()

    async def __call__(self, stream_id, command, /, *, command_id):
        self.addresses.append(command.address)
        self._called.set()
        await self.answers.wait()
        if self._error is not None and len(self.addresses) == 1:
            raise self._error

    async def has(self, count: int) -> None:
        with anyio.fail_after(120):
            while len(self.addresses) < count:
                self._called = anyio.Event()
                await self._called.wait()


def welcome(address, event):
    return [Send(Welcome("ada", address), to="mails")]


def manager(journal, post, react=welcome, **options):
    process = Process("", lambda record: "ada", react, lambda address, event: getattr(event, "email", address))
    return ProcessManager(journal, "p", process, events=Registered | Moved, commands=Welcome, deliver=post, **options)


async def happen(journal, *events):
    await journal.event_stream("people", Registered | Moved).persist(events)


@pytest.mark.slow
async def test_a_process_forgets_while_its_command_is_under_way(journal):
    post = Post()
    await happen(journal, Registered("ada", ADA))
    async with manager(journal, post).running():
        await post.has(1)
        await journal.forget("ada")
        await happen(journal, Moved("ada", "GB"))
        await stored(journal, "process.event-received", 2)
        post.answers.set()
        await stored(journal, "process.command-delivered", 2)
        await happen(journal, Moved("ada", "FR"))
        await post.has(3)
    assert post.addresses[1:] == ["", ""]


@pytest.mark.slow
async def test_a_process_forgets_before_a_parked_event_is_retried(journal):
    post, failures = Post(), [KeyError()]

    def react(address, event):
        if isinstance(event, Moved) and failures:
            raise failures.pop()
        return welcome(address, event) if isinstance(event, Moved) else []

    post.answers.set()
    await happen(journal, Registered("ada", ADA), Moved("ada", "GB"))
    async with manager(journal, post, react).running():
        await stored(journal, "event-parked")
        await journal.forget("ada")
        await ParkedEvents(journal).retry(*await ParkedEvents(journal).all())
        await post.has(1)
    assert post.addresses == [""]


@pytest.mark.parametrize("kind", ["process", "receptor"])
async def test_a_command_forgets_between_two_attempts(journal, kind):
    post, backoff = Post(KeyError()), Backoff(first_seconds=0.001)
    send = Send(Welcome("ada", ADA), to="mails")
    follower = (
        manager(journal, post, lambda address, event: [send], backoff=backoff)
        if kind == "process"
        else Receptor(journal, "r", lambda _: send, events=Registered, commands=Welcome, deliver=post, backoff=backoff)
    )
    await happen(journal, Registered("ada", ADA))
    async with follower.running():
        await post.has(1)
        await journal.forget("ada")
        post.answers.set()
        await post.has(2)
    assert post.addresses == [ADA, ""]
