"""Every origin, stage and way of running a pipeline. Each stage passes all numbers on, unless it is in `DROPPING`."""

from collections.abc import Callable
from contextlib import aclosing

import anyio

from calliope.flow import EVERYTHING, Backoff, Flow, Sink, Source

KEYS = 5
MANY = 10**9
NO_PAUSE = Backoff(0, 0)


async def same(number):
    return number


async def uneven(number):
    await anyio.sleep(number % 3 / 100_000)
    return number


async def always(_):
    return True


async def never(_):
    return False


async def newest(_, number):
    return number


async def listed(number):
    return [number]


async def key_of(number):
    return number % KEYS


async def collected(group):
    return await group.elements.run_collect()


async def iterated(elements):
    return [number async for number in elements]


async def generated(count):
    for number in range(count):
        yield number


class Pages:
    """An inlet of a user, which ignores the limit."""

    def __init__(self, count):
        self.rest = range(count)

    async def pull(self, limit):
        page, self.rest = self.rest[:7], self.rest[7:]
        return page

    async def aclose(self): ...


def queued(count):
    queue = Source.queue(count)
    for number in range(count):
        queue.offer(number)
    queue.close()
    return queue


def numbered(source):
    return source.scan(-1, lambda number, _: number + 1).drop(1)


def returning(value):
    return lambda *_: value


ORIGINS: dict[str, Callable[[int], Source]] = {
    "of": lambda count: Source.of(*range(count)),
    "single": lambda count: Source.single(count).flat_map(range),
    "single, then one iterator": lambda count: Source.single(0).flat_map(returning(iter(range(count)))),
    "empty": lambda count: Source.empty().concat(Source.from_iterable(range(count))),
    "failed": lambda count: Source.failed(OSError()).recover(returning(range(count))),
    "repeat": lambda count: numbered(Source.repeat(None, count)),
    "from_iterable": lambda count: Source.from_iterable(range(count)),
    "from_iterable, one iterator": lambda count: Source.from_iterable(iter(range(count))),
    "from_iterable, one generator": lambda count: Source.from_iterable(number for number in range(count)),
    "from_async, one generator": lambda count: Source.from_async(generated(count)),
    "from_inlet": lambda count: Source.from_inlet(lambda: Pages(count)),
    "defer": lambda count: Source.defer(lambda: generated(count)),
    "defer, one iterator": lambda count: Source.defer(returning(iter(range(count)))),
    "unfold": lambda count: Source.unfold(0, lambda number: (number, number + 1) if number < count else None),
    "tick": lambda count: numbered(Source.tick(1e-5).take(count)),
    "queue": queued,
}
"""Each emits the numbers below a count. Those with "one" in their name cannot start again."""


def groups(source, size):
    return source.group_by(lambda number: number % KEYS, buffer=size)


def halves(source, size):
    odd, even = Flow().filter(lambda number: number % 2), Flow().filter(lambda number: not number % 2)
    return source.broadcast(odd.map_async(uneven, 1), even.retry(backoff=NO_PAUSE), buffer=size)


STAGES: dict[str, Callable[[Source, int], Source]] = {
    "map": lambda s, size: s.map(int),
    "filter": lambda s, size: s.filter(returning(True)),
    "filter, async": lambda s, size: s.filter(always),
    "flat_map": lambda s, size: s.flat_map(lambda number: iter([number])),
    "flat_map, sources": lambda s, size: s.flat_map(Source.single),
    "flat_map, async": lambda s, size: s.flat_map(listed),
    "flat_map, inside": lambda s, size: Source.single(0).flat_map(returning(s)),
    "flat_map_merge": lambda s, size: s.flat_map_merge(listed, size),
    "scan": lambda s, size: s.scan(0, lambda _, number: number).drop(1),
    "scan, async": lambda s, size: s.scan(0, newest).drop(1),
    "distinct": lambda s, size: s.distinct(remember=size),
    "distinct, async": lambda s, size: s.distinct(same),
    "on_each": lambda s, size: s.on_each(int),
    "on_each, async": lambda s, size: s.on_each(uneven),
    "map_async": lambda s, size: s.map_async(uneven, size),
    "map_async_unordered": lambda s, size: s.map_async_unordered(uneven, size),
    "take": lambda s, size: s.take(MANY),
    "take_while": lambda s, size: s.take_while(returning(True)),
    "take_while, async": lambda s, size: s.take_while(always),
    "drop": lambda s, size: Source.repeat(0, size).concat(s).drop(size),
    "drop_while": lambda s, size: s.drop_while(returning(False)),
    "drop_while, async": lambda s, size: s.drop_while(never),
    "batch": lambda s, size: s.batch(size).flat_map(list),
    "batch_within": lambda s, size: s.batch_within(size, 1e-4).flat_map(list),
    "concat": lambda s, size: s.concat(Source.empty()),
    "merge": lambda s, size: s.merge(Source.empty()),
    "zip": lambda s, size: s.zip(Source.repeat(0)).map(sum),
    "broadcast": halves,
    "broadcast, an unopened branch": lambda s, size: s.broadcast(Flow(), Flow().scan(0, max).take(0), buffer=size),
    "group_by": lambda s, size: groups(s, size).map_async_unordered(collected, 1024).flat_map(list),
    "group_by, in order": lambda s, size: (
        groups(s, size).map(lambda group: group.elements).map_async(iterated, KEYS).flat_map(list)
    ),
    "group_by, two calls": lambda s, size: groups(s, size).map_async(same, 1).map_async(collected, KEYS).flat_map(list),
    "group_by, merged": lambda s, size: s.group_by(key_of, buffer=size).flat_map_merge(
        lambda group: group.elements.retry(backoff=NO_PAUSE), KEYS
    ),
    "buffer": lambda s, size: s.buffer(size),
    "buffer, dropping": lambda s, size: s.buffer(size, "drop_oldest"),
    "throttle": lambda s, size: s.throttle(size, 1e-5),
    "debounce": lambda s, size: s.debounce(1e-5),
    "timeout": lambda s, size: s.timeout(1000),
    "recover": lambda s, size: s.recover(returning([]), OSError),
    "retry": lambda s, size: s.retry(backoff=NO_PAUSE),
    "via": lambda s, size: s.via(Flow().buffer(size).retry(backoff=NO_PAUSE)),
}

DROPPING = {"buffer, dropping", "debounce"}


async def by_loop(source, seen):
    async with aclosing(aiter(source)) as elements:
        async for number in elements:
            seen.append(number)


async def by_collecting(source, seen):
    seen += await source.run_collect()


async def in_a_block(source, seen):
    async with source.running(Sink.for_each(seen.append)) as run:
        await run.result()


async def through_a_queue(source, seen):
    queue = Source.queue(1)
    async with source.running(Sink.queue(queue)) as run:
        await queue.run_for_each(seen.append)
        await run.result()


async def by_an_own_sink(source, seen):
    async def consume(inlet):
        while chunk := await inlet.pull(EVERYTHING):
            seen.extend(chunk)

    await source.run_with(Sink(consume))


async def by_single_pulls(source, seen):
    async with aclosing(source.open()) as inlet:
        while chunk := await inlet.pull(1):
            (number,) = chunk
            seen.append(number)


async def only_the_first(source, seen):
    seen.append(await source.run_first())


async def until_a_break(source, seen):
    async for number in source:
        seen.append(number)
        break


WANTING_ALL = {
    "run_collect": by_collecting,
    "run_fold": lambda source, seen: source.run_fold(None, lambda _, number: seen.append(number)),
    "run_for_each": lambda source, seen: source.run_for_each(seen.append),
    "run_drain": lambda source, seen: source.on_each(seen.append).run_drain(),
    "run_with": by_an_own_sink,
    "running": in_a_block,
    "to": lambda source, seen: source.to(Flow().on_each(seen.append).retry(backoff=NO_PAUSE).to(Sink.last(0))).run(),
    "into a queue": through_a_queue,
}
ENDING_EARLY = {
    "run_first": only_the_first,
    "break": until_a_break,
    "take": lambda source, seen: source.take(1).run_for_each(seen.append),
}
RUNS = {**WANTING_ALL, **ENDING_EARLY, "async for": by_loop, "open": by_single_pulls}
