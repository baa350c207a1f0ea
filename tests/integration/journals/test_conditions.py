"""Conditions and writes to several streams, with several processes, cancellation, kills, nodes and servers."""

import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from pathlib import Path

import anyio
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from calliope import Condition, ConditionFailedError, Journal, Query, UntypedEvent
from replication import Node
from tests.helpers import nats
from tests.helpers.postgres import new_schema, url_of_schema
from tests.integration.journals.cancelling import cancelled_at_every_wait
from tests.integration.journals.deciding import transfer

PROCESSES = 3

TAGS = st.lists(st.sampled_from("xyz"), max_size=2, unique=True)
READS = st.lists(st.tuples(st.lists(st.sampled_from("AB"), max_size=2), TAGS), min_size=1, max_size=2)
WRITES = st.lists(st.tuples(st.sampled_from("st"), st.sampled_from("AB"), TAGS), min_size=1, max_size=2)
ROUND = st.integers(0, 2)
STORIES = st.lists(st.tuples(st.integers(0, PROCESSES - 1), ROUND, ROUND, READS, WRITES), min_size=4, max_size=16)
"""Decisions: the process, the round of the read, how many rounds later it writes, its queries, and its events."""


@pytest.fixture(params=["sqlite", "postgres"])
def url(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    if request.param == "sqlite":
        return str(tmp_path / "journal.db")
    return url_of_schema(request.getfixturevalue("postgres_url"), new_schema())


@pytest.fixture
def nats_url() -> Iterator[str]:
    with nats.server() as url:
        yield url


@contextmanager
def running(role: str, url: str) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "tests.integration.journals.deciding", role, url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


async def records_after(url: str, position: int) -> list:
    async with Journal.open(url, read_only=True) as journal:
        return await journal.records(position, event_type=UntypedEvent).run_collect()


def tell_stories(url: str, role: str, examples: int) -> None:
    """In each round, all processes run their steps at once. Each story has its own types, so it sees no earlier one."""
    numbers, stories = count(), count()

    @settings(
        max_examples=examples,
        deadline=None,
        database=None,
        derandomize=role == "careless",
        phases=[Phase.generate],
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
    )
    @given(STORIES)
    def tell(story) -> None:
        own = next(stories)
        rounds = [[[] for _ in processes] for _ in range(5)]
        for process, first, delay, reads, writes in story:
            queries = [{"types": [f"{name}{own}" for name in names or "AB"], "tags": tags} for names, tags in reads]
            decision = {"number": next(numbers), "reads": queries}
            if delay:
                rounds[first][process].append(decision)
            events = [(stream_id, f"{name}{own}", tags) for stream_id, name, tags in writes]
            rounds[first + delay][process].append(decision | {"writes": events})
        outcomes = []
        for steps in rounds:
            for process, of_process in zip(processes, steps, strict=True):
                print(json.dumps(of_process), file=process.stdin, flush=True)
            outcomes += [outcome for process in processes for outcome in json.loads(process.stdout.readline())]
        assert len(outcomes) == len(story)
        check(outcomes, anyio.run(records_after, url, min(outcome["after"] for outcome in outcomes)))

    with ExitStack() as stack:
        processes = [stack.enter_context(running(role, url)) for _ in range(PROCESSES)]
        tell()


def check(outcomes: list[dict], records: list) -> None:
    for outcome in outcomes:
        matching = [
            record.position
            for record in records
            if any(record.type in each["types"] and record.tags >= set(each["tags"]) for each in outcome["reads"])
        ]
        written = [record.position for record in records if record.data.data == outcome["number"]]
        if "at" in outcome:
            assert [at for at in matching if at < outcome["at"]] == outcome["saw"], "a decision overlooked another"
            assert written == list(range(outcome["at"], outcome["at"] + len(outcome["writes"])))
        else:
            assert outcome["refused_by"] in set(matching) - set(outcome["saw"]), "a decision failed without a reason"
            assert not written


def test_no_accepted_decision_overlooks_another(url):
    tell_stories(url, "careful", examples=15)


def test_the_model_fails_without_the_check(url):
    with pytest.raises((AssertionError, ExceptionGroup)) as raised:  # a group if the race does not repeat
        tell_stories(url, "careless", examples=200)
    assert "a decision overlooked another" in str(getattr(raised.value, "exceptions", [raised.value])[0])


async def check_transfers(journal: Journal) -> int:
    """Check that each transfer is whole, and return their number."""
    records = await journal.records(event_type=UntypedEvent).run_collect()
    whole = [(name, number) for number in range(len(records) // 3) for name in "abc"]
    assert [(record.stream_id, record.data.data) for record in records] == whole
    return len(records) // 3


def test_a_killed_writer_leaves_whole_requests(url):
    async def repeat_the_last(acknowledged: int) -> None:
        async with Journal.open(url) as journal:
            await transfer(journal, acknowledged + 1)  # it was written or not
            assert await check_transfers(journal) == acknowledged + 2

    for lines in (1, 7):
        with running("transfer", url) as process:
            numbers = [process.stdout.readline() for _ in range(lines)]
            process.kill()
            numbers += process.stdout.read().split()
        anyio.run(repeat_the_last, int(numbers[-1]))


@pytest.mark.anyio
@pytest.mark.parametrize(("anyio_backend", "manner"), [("asyncio", "task"), ("trio", "scope")])
async def test_a_cancelled_request_is_written_once_and_whole(url, manner):
    async with Journal.open(url) as journal:
        for number in range(3):
            assert [at async for at in cancelled_at_every_wait(manner, partial(transfer, journal, number))]
            await transfer(journal, number)
            assert await check_transfers(journal) == number + 1


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_journal_of_a_node_checks_conditions_for_plain_streams(url, tmp_path):
    async with Node.open(url, replica_id="berlin", mark_file=tmp_path / "mark") as node:
        journal, happened = node.journal, UntypedEvent("Happened", {})
        stream = journal.event_stream("plain", UntypedEvent)
        await stream.persist(happened, unless=Condition(Query(tags="x")))
        await journal.replicated_event_stream("shared", UntypedEvent, replica_id="berlin", follows="observed").persist(
            happened, tags="x"
        )
        with pytest.raises(ConditionFailedError):
            await stream.persist(happened, unless=Condition(Query(tags="x")))


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_nats_refuses(nats_url):
    async with Journal.open(nats.url_of_journal(nats_url, nats.new_journal())) as journal:
        with pytest.raises(TypeError, match="one lock for the whole journal"):
            await transfer(journal, 0)
        with pytest.raises(TypeError, match="one lock for the whole journal"):
            await journal.event_stream("a", UntypedEvent).persist(UntypedEvent("A", {}), unless=Condition(Query()))
        assert await journal.head() == 0
