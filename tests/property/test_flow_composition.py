"""Random pipelines, in virtual time: they lose nothing, end however they are consumed, and keep their parallelism."""

import asyncio
import os

import anyio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from calliope.flow import Sink, Source
from calliope.flow.clock import settle
from tests.integration.lines.virtual_sockets import in_virtual_time
from tests.property.flow_parts import (
    DROPPING,
    ENDING_EARLY,
    NO_PAUSE,
    ORIGINS,
    RUNS,
    STAGES,
    WANTING_ALL,
    collected,
    groups,
)
from tests.unit.flow.probes import Probe

many = settings(max_examples=1000 if os.environ.get("FULL") else 150, deadline=None)
backends = st.sampled_from(["asyncio", "trio"])
origins = st.sampled_from(list(ORIGINS))
runs = st.sampled_from(list(RUNS))
counts = st.sampled_from([30] * 12 + [90] * 3 + [600])


def stages_of(names, most):
    return st.lists(st.tuples(st.sampled_from(sorted(names)), st.sampled_from([1, 1, 2, 3, 16])), max_size=most)


def piped(source, stages):
    for name, size in stages:
        source = STAGES[name](source, size)
    return source


def run(backend, main):
    """Run a test, which must end and leave no task."""

    def tasks():
        return trio.lowlevel.current_statistics().tasks_living if backend == "trio" else len(asyncio.all_tasks())

    async def checked():
        before = tasks()
        with anyio.move_on_after(10_000) as patience:
            await main()
        assert not patience.cancelled_caught, "the pipeline hangs"
        await settle()  # a `break` cannot wait for its tasks
        assert tasks() == before

    if backend == "trio":
        trio.run(checked, clock=trio.testing.MockClock(autojump_threshold=0))
    else:
        in_virtual_time(checked)()


def drops(stages):
    return any(name in DROPPING for name, _ in stages)


def test_every_method_of_a_source_is_drawn():
    drawn = {name.split(",")[0] for name in (*ORIGINS, *STAGES, *RUNS)}
    assert {name for name in vars(Source) if not name.startswith("_")} <= drawn


@many
@given(backends, origins, counts, stages_of(STAGES, 4), runs)
def test_a_pipeline_ends_with_all_elements_however_it_is_consumed(backend, origin, count, stages, way):
    async def main():
        seen = []
        await RUNS[way](piped(ORIGINS[origin](count), stages), seen)
        if way in ENDING_EARLY or drops(stages):
            assert set() < set(seen) <= set(range(count))
        else:
            assert sorted(seen) == list(range(count))

    run(backend, main)


PLACES = {
    "in a function": lambda source, fail: source.map(fail),
    "in a call": lambda source, fail: source.map_async(lambda number: Source.of(number).map(fail).run_first(), 3),
    "between groups": lambda source, fail: (
        groups(source, 2).on_each(lambda group: fail(group.key)).map_async(collected, 9).flat_map(list)
    ),
    "in a group": lambda source, fail: (
        groups(source, 2).map_async(lambda group: group.elements.map(fail).run_collect(), 9).flat_map(list)
    ),
}


@many
@given(
    backends,
    origins,
    counts,
    st.tuples(stages_of(STAGES, 2), st.sampled_from(list(PLACES)), stages_of(STAGES, 2)),
    st.integers(0, 29),
    st.booleans(),
    runs,
)
def test_a_run_with_an_error_raises_it_or_has_lost_nothing(backend, origin, count, parts, at, retries, way):
    before, place, after = parts
    planted, raised = ValueError("planted"), []

    def fail_once(number):
        if number == at and not raised:
            raised.append(number)
            raise planted
        return number

    async def main():
        seen, caught = [], None
        source = piped(PLACES[place](piped(ORIGINS[origin](count), before), fail_once), after)
        try:
            await RUNS[way](source.retry(backoff=NO_PAUSE) if retries else source, seen)
        except ValueError as error:
            caught = error
        is_retried = retries or any(name in {"retry", "via"} for name, _ in after)
        if caught is not None:
            assert caught is planted
            assert not is_retried or " one " in origin or origin == "queue"
        elif not (way in ENDING_EARLY or drops(before + after)):
            assert set(seen) == set(range(count))

    run(backend, main)


@many
@given(backends, origins, stages_of(STAGES, 3), runs, st.integers(0, 60))
def test_a_cancelled_run_closes_its_input_and_leaves_no_task(backend, origin, stages, way, turns):
    async def main():
        endless = Probe((), stalls=True)
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(RUNS[way], piped(ORIGINS[origin](30).merge(endless.source), stages), [])
            for _ in range(turns):
                await anyio.lowlevel.checkpoint()
            tasks.cancel_scope.cancel()
        if way == "break":
            await settle()
        assert endless.is_closed

    run(backend, main)


@many
@given(
    backends, origins, stages_of(set(STAGES) - {"take", "throttle"}, 3), st.sampled_from([*WANTING_ALL, "async for"])
)
def test_later_stages_keep_the_parallelism_of_an_earlier_one(backend, origin, stages, way):
    async def send(number):
        await anyio.sleep(1)
        return number

    async def main():
        began = anyio.current_time()
        await RUNS[way](piped(ORIGINS[origin](64).map_async(send, 8), stages), [])
        assert anyio.current_time() - began < (14 if way == "async for" else 8.5)  # a loop begins with one element

    run(backend, main)


READING_AHEAD = ("buffer", "via", "group_by", "debounce", "flat_map_merge", "merge", "broadcast", "batch")


@many
@given(backends, stages_of([name for name in STAGES if not name.startswith(READING_AHEAD)], 4), st.integers(1, 20))
def test_a_take_calls_a_function_for_no_more_elements_than_it_needs(backend, stages, n):
    called = []

    async def send(number):
        called.append(number)
        return number

    run(backend, piped(Source.from_iterable(range(99)).map_async(send, 8), stages).take(n).run_drain)
    assert len(called) == n


@many
@given(
    backends,
    stages_of([name for name in STAGES if name not in DROPPING and "group" not in name] + ["group_by, merged"], 3),
)
def test_a_stalled_consumer_stops_the_input(backend, stages):
    async def main():
        probe = Probe(range(100_000), chunk=8)
        async with piped(probe.source, stages).running(Sink.for_each(lambda _: anyio.sleep_forever())):
            await anyio.sleep(100)
        assert len(probe.handed) < 500

    run(backend, main)
