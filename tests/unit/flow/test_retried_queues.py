"""A queue cannot give its elements again, so `retry` goes on with it only if none was under way."""

import pytest

from calliope.flow import Backoff, Flow, Sink, Source, StreamTimeoutError
from calliope.flow.clock import ManualClock, settle

pytestmark = pytest.mark.anyio

AT_ONCE = Backoff(0, 0)


async def same(element):
    return element


STAGES = {
    "nothing": lambda source: source,
    "map": lambda source: source.map(int),
    "on_each": lambda source: source.on_each(same),
    "buffer": lambda source: source.buffer(200),
    "map_async": lambda source: source.map_async(same, 4),
    "batch": lambda source: source.batch(1).flat_map(list),
    "batch_within": lambda source: source.batch_within(1, 99).flat_map(list),
    "merge": lambda source: source.merge(Source.empty()),
    "flat_map_merge": lambda source: Source.of(1).flat_map_merge(lambda _: source, 2),
    "retry": lambda source: source.retry(errors=KeyError),
}

SPLITTING = {
    "broadcast": lambda source: source.broadcast(Flow()),
    "group_by": lambda source: source.group_by(bool).flat_map_merge(lambda group: group.elements, 2),
}


@pytest.mark.parametrize("stage", [*STAGES, *SPLITTING])
@pytest.mark.parametrize("count", [4, 100])
async def test_an_error_with_elements_under_way_is_raised(stage, count):
    failures = [ConnectionError()]

    def send(mail):
        if mail == 3 and failures:
            raise failures.pop()

    mails = Source.queue()
    for mail in range(count):
        mails.offer(mail)
    mails.close()
    with pytest.raises(ConnectionError) as caught:
        await (STAGES | SPLITTING)[stage](mails).map(send).retry(backoff=AT_ONCE).run_drain()
    assert "a queue cannot give the elements again" in caught.value.__notes__[0]


async def after_silences(pipeline):
    """Run a queue into a pipeline that has a timeout of 5 s, with 7 s between its elements."""
    clock, jobs = ManualClock(), Source.queue()
    retried = pipeline(jobs, lambda source: source.timeout(5, clock=clock)).retry(9, backoff=AT_ONCE)
    async with retried.running(Sink.collect()) as run:
        for job in range(3):
            await jobs.put(job)
            await settle()
            await clock.advance(7)
            await settle()
        jobs.close()
        return await run.result()


@pytest.mark.parametrize("stage", STAGES)
async def test_an_attempt_that_waited_at_the_empty_queue_goes_on(stage):
    assert await after_silences(lambda jobs, timed: timed(STAGES[stage](jobs))) == [0, 1, 2]
    assert await after_silences(lambda jobs, timed: STAGES[stage](timed(jobs))) == [0, 1, 2]


@pytest.mark.parametrize(
    "holding",
    [
        lambda jobs: jobs.batch(2),
        lambda jobs: jobs.batch_within(2, 99),
        lambda jobs: jobs.debounce(99),
        lambda jobs: jobs.map_async(lambda _: ManualClock().sleep(1), 4),
        lambda jobs: jobs.zip(Source.queue()),
        lambda jobs: jobs.retry().batch(2),
    ],
)
async def test_an_empty_queue_is_not_enough_while_a_stage_holds_an_element(holding):
    with pytest.raises(StreamTimeoutError):
        await after_silences(lambda jobs, timed: timed(holding(jobs)))
