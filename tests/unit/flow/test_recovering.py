"""`recover` continues with a stream, and refuses what is meant as one element."""

from types import MappingProxyType
from typing import NamedTuple

import pydantic
import pytest

from calliope import Source

pytestmark = pytest.mark.anyio


class Point(NamedTuple):
    x: int


class Status(pydantic.BaseModel):
    is_up: bool = False


async def recovered(result):
    return await Source.failed(OSError()).recover(lambda error: result).run_collect()


@pytest.mark.parametrize("value", ["fallback", b"x", {"a": 1}, MappingProxyType({"a": 1}), Point(1), Status()])
async def test_one_value_is_not_taken_apart(value):
    with pytest.raises(TypeError, match="must return a stream"):
        await recovered(value)
    assert await recovered([value]) == [value]
    assert await recovered(iter(value)) == [*value]


@pytest.mark.parametrize("stream", ["?", "", b"", {}, (1, 2), {1: 2}.values()])
async def test_other_iterables_are_streams(stream):
    assert await recovered(stream) == [*stream]
