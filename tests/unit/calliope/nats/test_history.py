"""Finding the place from which the history of a NATS server differs from what was known."""

import asyncio
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from calliope.stores.nats.history import last_that, moment


@pytest.mark.slow
@given(st.integers(0, 200), st.integers(0, 200))
def test_the_last_message_that_stayed_is_found(low: int, length: int) -> None:
    for stayed in {low, low + length // 2, low + length}:

        async def is_there(number: int, stayed: int = stayed) -> bool:
            return number <= stayed

        assert asyncio.run(last_that(is_there, low, low + length)) == stayed


def test_times_compare_whatever_zeros_nats_leaves_out() -> None:
    times = ["2026-12-18T23:59:59Z", "2026-12-19T00:00:00Z", "2026-12-19T00:00:00.5Z", "2026-12-19T00:00:00.500000001Z"]
    assert all(moment(earlier) < moment(later) for earlier, later in pairwise(times))
