"""A function with `yield` runs none of its code when it is called. A stage that would overlook that refuses it."""

from functools import partial

import pytest

from calliope import Flow, Sink, Source

pytestmark = pytest.mark.anyio


def plain(element):
    yield


async def asynchronous(element):
    yield


async def behind_async_decorator(element):
    return plain(element)


EFFECTS = {
    "run_for_each": lambda source, function: source.run_for_each(function),
    "on_each": lambda source, function: source.on_each(function).run_drain(),
}


@pytest.mark.parametrize("function", [plain, asynchronous, partial(asynchronous)])
def test_it_is_refused_when_the_recipe_is_built(function):
    source = Source.of(1)
    stages = [source.on_each, source.filter, source.take_while, source.drop_while, source.distinct, source.group_by]
    for build in [*stages, partial(source.map_async, parallelism=2), Flow().on_each, Sink.for_each]:
        with pytest.raises(TypeError, match="remove the `yield`"):
            build(function)


@pytest.mark.parametrize(
    "function", [lambda each: plain(each), lambda each: asynchronous(each), behind_async_decorator]
)
@pytest.mark.parametrize("effect", EFFECTS)
async def test_a_decorator_does_not_hide_it(effect, function):
    with pytest.raises(TypeError, match="remove the `yield`"):
        await EFFECTS[effect](Source.of(1), function)


@pytest.mark.parametrize("effect", EFFECTS)
async def test_generators_can_be_elements(effect):
    seen = {}
    await EFFECTS[effect](Source.of(1, 2).map(plain), lambda each: seen.setdefault(each, each))
    assert [list(each) for each in seen] == [[None], [None]]
