"""A skip either holds or is refused, whenever it comes."""

from functools import partial

import anyio
import pytest

from calliope.domain import ParkedEvents, Projection, ProjectionError, ProjectionParkedError, Send, SqlView
from calliope.domain.processes.reactions import Reactions
from calliope.domain.reacting import leader_election
from calliope.flow import Backoff
from tests.helpers.waiting import until
from tests.unit.domain.skipping import (
    Letter,
    Post,
    in_memory,
    parked_in,
    partitioned,
    projection,
    receptor,
    saga,
    write,
)
from tests.unit.replication.http_api.responses import page_of

pytestmark = pytest.mark.anyio

each_follower = pytest.mark.parametrize("follower", [projection, in_memory, partitioned, receptor])


@pytest.fixture(autouse=True)
def quick_turns(monkeypatch):
    monkeypatch.setattr(leader_election, "LOOK_SECONDS", 0.01)
    monkeypatch.setattr(leader_election, "RENEW_SECONDS", 0.02)


@pytest.fixture
def journal(memory_journal):
    return memory_journal


async def skip_and_then(journal, parked, gate: anyio.Event, monkeypatch) -> None:
    """Skip, and let the attempt end while the skip waits for it."""

    async def open_gate(_turn) -> bool:
        gate.set()
        return False

    monkeypatch.setattr(leader_election.Turn, "has_living_rival", open_gate)
    await ParkedEvents(journal).skip(parked)


async def forget_checkpoints(journal) -> None:
    """Leave the journal as a kill does."""
    for kind in ("receptor", "process"):
        await journal.snapshots.delete_snapshots(f"calliope:{kind}:mails/checkpoint")


@pytest.mark.slow
@each_follower
async def test_a_skip_is_refused_while_an_attempt_goes_on(journal, follower):
    await write(journal, "bad", "good")
    async with follower(journal, post := Post()).running():
        parked, post.is_broken = await parked_in(journal), False
        gate = await post.hold(partial(ParkedEvents(journal).retry, parked))
        with pytest.raises(ValueError, match=r"is trying the event at position \d+ again; nothing was skipped"):
            await ParkedEvents(journal).skip(parked)
        gate.set()
        await until(lambda: len(post.sent) == 2)
    assert await ParkedEvents(journal).all() == []


@each_follower
async def test_a_skip_is_refused_if_the_attempt_for_which_it_waits_succeeds(journal, follower, monkeypatch):
    await write(journal, "bad")
    async with follower(journal, post := Post()).running():
        parked, post.is_broken = await parked_in(journal), False
        gate = await post.hold(partial(ParkedEvents(journal).retry, parked))
        with pytest.raises(ValueError, match="has just retried"):
            await skip_and_then(journal, parked, gate, monkeypatch)
    assert post.sent == ["bad"]


@pytest.mark.slow
@each_follower
async def test_no_attempt_follows_a_skip_during_one_that_fails(journal, follower, monkeypatch):
    await write(journal, "bad")
    async with follower(journal, post := Post()).running():
        parked = await parked_in(journal)
        gate = await post.hold(partial(ParkedEvents(journal).retry, parked))
        await skip_and_then(journal, parked, gate, monkeypatch)
        post.is_broken = False
        await write(journal, "good")
        await until(lambda: post.sent)
    assert (post.sent, post.attempts, await ParkedEvents(journal).all()) == (["good"], 3, [])


async def test_a_skip_ends_the_pause_of_a_retried_command(journal):
    await write(journal, "bad", "bad")
    async with receptor(journal, post := Post()).running():
        await until(lambda: post.attempts == 4)
    first, second = await (events := ParkedEvents(journal)).all()
    async with receptor(journal, post, backoff=Backoff(3_600, 3_600)).running():
        await events.retry(first)
        await until(lambda: post.attempts == 5)
        post.is_broken = False
        await events.retry(second)  # it waits behind the first one
        await events.skip(first)
        await until(lambda: post.sent)
    assert (post.sent, post.attempts) == (["bad"], 6)


async def test_the_attempt_of_a_start_counts_too(journal):
    await write(journal, "bad")
    mails = projection(journal, post := Post())
    with pytest.raises(ProjectionParkedError):
        await mails.catch_up()
    async with anyio.create_task_group() as tasks:

        async def start() -> None:
            tasks.start_soon(projection(journal, post).catch_up)

        post.is_broken = False
        gate = await post.hold(start)
        with pytest.raises(ProjectionError, match=r"^projection 'mails' is trying the event at position 1 again"):
            await mails.skip(1)
        gate.set()


@pytest.mark.slow
@pytest.mark.event_loops("asyncio")
async def test_a_worker_that_a_skip_took_for_dead_does_not_commit(journal, tmp_path, monkeypatch):
    await write(journal, "bad", "good")
    post = Post()
    async with SqlView(tmp_path / "view.db", "CREATE TABLE IF NOT EXISTS letter (name TEXT)") as view:
        mails = Projection("letters", journal, view, attempts=1)

        @mails.on(Letter)
        async def add(record, rows) -> None:
            await post.send(record.data)
            rows.write("INSERT INTO letter VALUES (:name)", name=record.data.name)

        async with mails.running():
            parked, post.is_broken = await parked_in(journal), False
            gate = await post.hold(partial(mails.retry, parked.position))
            monkeypatch.setattr(leader_election, "is_gone", lambda program: True)
            monkeypatch.setattr(leader_election, "LOST_SECONDS", 0)
            await mails.skip(parked.position)
            gate.set()
            await mails.wait_for(2)
        assert [tuple(row) for row in await view.fetch("SELECT name FROM letter")] == [("good",)]


@pytest.mark.parametrize("has_passed", [False, True])
async def test_a_skip_holds_during_a_rebuild_until_its_copy_has_the_event(journal, has_passed):
    await write(journal, "before", "bad", "after")
    post, waiting, gate = Post(), anyio.Event(), anyio.Event()
    mails, send = in_memory(journal, post), post.send
    with pytest.raises(ProjectionParkedError):
        await mails.catch_up()

    async def slowly(letter: Letter) -> None:
        if letter.name == ("after" if has_passed else "before"):
            waiting.set()
            await gate.wait()
        await send(letter)

    post.send, post.sent, post.is_broken = slowly, [], False
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(mails.rebuild)
        await until(waiting.is_set)
        if has_passed:
            with pytest.raises(ProjectionError, match="nothing was skipped"):
                await mails.skip(2)
        else:
            await mails.skip(2)
        gate.set()
    assert post.sent == ["before", *["bad"] * has_passed, "after"]
    assert await ParkedEvents(journal).all() == []


@pytest.mark.parametrize("follower", [projection, partitioned, receptor, saga])
async def test_a_skip_without_a_worker_cancels_a_requested_retry_and_holds_after_a_kill(journal, follower):
    await write(journal, "bad")
    async with follower(journal, post := Post()).running():
        parked = await parked_in(journal)
    await forget_checkpoints(journal)
    await ParkedEvents(journal).retry(parked)
    await ParkedEvents(journal).skip(parked)
    post.is_broken = False
    await write(journal, "good")
    async with follower(journal, post).running():
        await until(lambda: post.sent)
    assert post.sent == ["good"]


@pytest.mark.parametrize("follower", [receptor, saga, partial(saga, strict_order=False)])
async def test_a_skipped_event_stays_out_when_mended_code_reads_it_again(journal, follower):
    await write(journal, "bad")
    async with follower(journal, post := Post(), lambda *_: 1 / 0).running():
        await ParkedEvents(journal).skip(await parked_in(journal))
    await forget_checkpoints(journal)
    post.is_broken = False
    await write(journal, "good")
    async with follower(journal, post).running():
        await until(lambda: post.sent)
    assert post.sent == ["good"]


async def test_a_receptor_refuses_to_skip_an_event_whose_first_command_was_delivered(journal):
    await write(journal, "both")
    async with receptor(journal, post := Post(), lambda _: 1 / 0).running():
        parked = await parked_in(journal)
    mended = receptor(
        journal,
        post,
        lambda _: [Send(Letter(name), to=name) for name in ("good", "bad")],
        backoff=Backoff(3_600, 3_600),
    )
    async with mended.running():
        (await post.hold(partial(ParkedEvents(journal).retry, parked))).set()
        with pytest.raises(ValueError, match="nothing was skipped"):
            await ParkedEvents(journal).skip(parked)


async def test_a_saga_refuses_to_skip_an_event_that_it_is_receiving(journal, monkeypatch):
    await write(journal, "good")
    async with saga(journal, post := Post(), lambda *_: 1 / 0).running():
        parked = await parked_in(journal)
    waiting, gate, react_late = anyio.Event(), anyio.Event(), Reactions.react_late

    async def slowly(*arguments) -> None:
        waiting.set()
        await gate.wait()
        await react_late(*arguments)

    monkeypatch.setattr(Reactions, "react_late", slowly)  # as if the journal were slow
    async with saga(journal, post).running():
        await ParkedEvents(journal).retry(parked)
        await until(waiting.is_set)
        with pytest.raises(ValueError, match="nothing was skipped"):
            await ParkedEvents(journal).skip(parked)
        gate.set()
        await until(lambda: post.sent)


async def test_the_retry_of_a_receptor_does_not_deliver_a_skipped_command(journal):
    await write(journal, "bad")
    async with (mails := receptor(journal, post := Post())).running():
        parked = await parked_in(journal)
    (record,), post.is_broken = await mails.parked(), False
    await ParkedEvents(journal).skip(parked)
    assert (await mails.retry(record), post.sent) == (False, [])


@pytest.mark.parametrize("first", ["skip", "retry"])
async def test_of_a_skip_and_the_retry_of_a_manager_the_first_one_counts(journal, first):
    await write(journal, "bad", "good")
    async with (mails := saga(journal, post := Post())).running():
        parked = await parked_in(journal)
    if first == "skip":
        await ParkedEvents(journal).skip(parked)
    assert await mails.retry("letters") == (first == "retry")
    with pytest.raises(ValueError, match="has no event parked"):
        await ParkedEvents(journal).skip(parked)
    post.is_broken = False
    async with mails.running():
        await until(lambda: "good" in post.sent)
    assert post.sent == [*["bad"] * (first == "retry"), "good"]


@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("follower", [projection, receptor])
async def test_the_page_refuses_a_skip_during_an_attempt_and_allows_it_afterwards(follower):
    async with page_of(allow_changes=True) as page, follower(page.journal, post := Post(), attempts=1).running():
        await write(page.journal, "bad")
        parked = await parked_in(page.journal)
        decide = partial(page.post, "/ui/data/parked", follower=parked.follower, position=parked.position)
        gate = await post.hold(partial(decide, skip=False))
        assert "nothing was skipped" in (await decide(409, skip=True))["error"]
        gate.set()

        async def has_failed() -> bool:
            return not (await parked_in(page.journal)).is_retried

        await until(has_failed)
        assert await decide(skip=True) == {"parked": []}
