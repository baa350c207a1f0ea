"""Keeps a projection from handling its parked event while that event is being skipped; see `reacting/attempts.py`.

The log decides what counts as a retry, so this also covers a restart, a second worker and a rebuild.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from calliope.domain.reacting.attempts import Attempts
from calliope.domain.reacting.follower_log import FollowerLog
from calliope.domain.reacting.stop import Stop


@asynccontextmanager
async def retrying(
    log: FollowerLog | None, stop: Stop, reached: Callable[[], int], through: int
) -> AsyncIterator[Attempts | None]:
    """Run one transaction. If it includes a parked event, keep skips away until its success is recorded.

    Args:
        log: the projection's log; None for a rebuild's copy, which counts only after the switch.
        stop: ends the wait for a skip that is being recorded.
        reached: returns the position up to which the handlers have taken effect.
        through: the last position of the transaction.
    """
    parked = next((each for each in log.parked.values() if reached() < each.position <= through), None) if log else None
    if log is None or parked is None:
        yield None
        return
    async with log.attempts(parked.position) as attempts:
        await attempts.begin(stop)  # the transaction itself heeds a skip and a stop
        yield attempts
        if reached() >= parked.position and not parked.is_rebuild:  # a rebuild may still fail there
            await log.recover(parked.position)
