"""Stages and sinks await an `async def` function, and refuse a plain one that returns a coroutine."""

import pytest

from calliope.flow import Source

pytestmark = pytest.mark.anyio

NUMBERS = Source.of(1, 2, 3, 1)
USES = {
    "filter": (lambda f: NUMBERS.filter(f).run_collect(), lambda n: n > 1),
    "take_while": (lambda f: NUMBERS.take_while(f, inclusive=True).run_collect(), lambda n: n < 2),
    "drop_while": (lambda f: NUMBERS.drop_while(f).run_collect(), lambda n: n < 2),
    "distinct": (lambda f: NUMBERS.distinct(f).run_collect(), lambda n: n % 2),
    "group_by": (lambda f: NUMBERS.group_by(f).map(lambda group: group.key).run_collect(), lambda n: n % 2),
    "scan": (lambda f: NUMBERS.scan(0, f).run_collect(), max),
    "fold": (lambda f: NUMBERS.take(1).run_fold(0, f), max),
}
STREAMS = {
    "flat_map": (lambda f: NUMBERS.flat_map(f).run_collect(), range),
    "flat_map_merge": (lambda f: NUMBERS.flat_map_merge(f, 1).run_collect(), range),
    "recover": (lambda f: Source.failed(OSError("ab")).recover(f).run_collect(), lambda error: [str(error)]),
    "defer": (lambda f: Source.defer(f).run_collect(), lambda: NUMBERS),
}


@pytest.mark.parametrize("name", USES | STREAMS)
async def test_an_async_function_gets_the_same_calls_and_gives_the_same_result(name):
    use, function = (USES | STREAMS)[name]
    calls = []

    def plain(*arguments):
        calls.append(repr(arguments))
        return function(*arguments)

    async def awaited(*arguments):
        return plain(*arguments)

    expected, expected_calls = await use(plain), calls.copy()
    assert await use(awaited) == expected
    assert calls == expected_calls * 2


@pytest.mark.parametrize("name", USES)
async def test_a_lambda_that_returns_a_coroutine_is_refused(name):
    async def awaited(*_):
        return False

    with pytest.raises(TypeError, match="use an async def"):
        await USES[name][0](lambda *arguments: awaited(*arguments))
