"""Random histories of writes and removals, compared with a model."""

from functools import partial
from random import Random

import anyio

from calliope import EventsRemovedError, Journal, UntypedEvent
from tests.unit.retention.journals import numbers, read, write


async def mixed_history(whole: Journal, bare: Journal, seed: int) -> None:
    """Write, archive twice at once and delete at random, and compare all readers with lists."""
    chance, written, streams = Random(seed), [], {stream_id: [] for stream_id in "abc"}

    async def check() -> None:
        after = chance.choice([0, *[record.position for record in written]])
        prefix = chance.choice(["", "a"])
        expected = [record for record in written if record.position > after and record.stream_id.startswith(prefix)]
        assert await read(whole, after, prefix=prefix) == expected
        try:
            found = await read(bare, after, prefix=prefix)
        except EventsRemovedError:
            return
        assert found == expected

    for _ in range(12):
        for record in await write(bare, chance.choices("abc", k=5)):
            written.append(record)
            streams[record.stream_id].append(record)
        stream_id, action = chance.choice("abc"), chance.choice(["cut", "cut", "move", "delete"])
        if action == "delete":
            assert await whole.delete_stream(stream_id) == any(record.stream_id == stream_id for record in written)
            written = [record for record in written if record.stream_id != stream_id]
        else:
            async with anyio.create_task_group() as tasks:
                for _ in range(2):
                    tasks.start_soon(partial(whole.archive, prefix=stream_id, whole_streams=action == "move"))
                for _ in range(3):
                    await check()
        if action != "cut":
            streams[stream_id] = []
        await check()
        assert len(await numbers(bare, stream_id)) == min(len(streams[stream_id]), 1)
        left = whole.event_stream(stream_id, UntypedEvent).records(skip_removed=not streams[stream_id])
        assert await left.run_collect() == streams[stream_id]
