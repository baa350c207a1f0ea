"""`run_share`: processes share the partitions of a follower evenly.

The processes stand in one queue. Of n processes, the one at place k runs the partitions k, k + n, k + 2n and so on.
Two processes may disagree about the queue for a moment. That only delays a partition, because its `Turn` decides.
"""

from collections.abc import Awaitable, Callable
from functools import partial

import anyio

from calliope.domain.reacting.leader_election import LOOK_SECONDS, Turn
from calliope.domain.reacting.outages import Outages
from calliope.domain.reacting.partitions import Division, Partition
from calliope.domain.reacting.stop import Stop
from calliope.flow import Clock
from calliope.runtime.background_tasks import first_error


async def run_share(
    division: Division, run: Callable[[Partition, Stop], Awaitable[None]], stop: Stop, outages: Outages, clock: Clock
) -> None:
    """Run this process' share of the partitions until a stop is requested. An error of one cancels the others.

    Args:
        division: the partitions.
        run: waits for the turn of a partition and runs it, until its own stop is requested.
        stop: stops all of them.
        outages: waits while the journal is unavailable.
        clock: measures the pauses.
    """
    stops: dict[Partition, Stop] = {}

    async def run_one(partition: Partition) -> None:
        await run(partition, stops[partition])
        del stops[partition]

    async def follow_queue(member: Turn) -> None:
        while found := await stop.unless_requested(partial(outages.through, member.place)):
            place, member_count = found
            share = division.partitions[place::member_count]
            for partition in stops.keys() - share:
                stops[partition].request()
            for partition in share:
                if partition not in stops:
                    stops[partition] = Stop()
                    tasks.start_soon(run_one, partition)
            await stop.unless_requested(partial(clock.sleep, LOOK_SECONDS))
        for each in stops.values():
            each.request()

    with first_error():
        async with division.members() as member, anyio.create_task_group() as tasks:
            await follow_queue(member)
