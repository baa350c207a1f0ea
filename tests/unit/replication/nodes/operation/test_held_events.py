"""`persist` with `replicas` searches for the writes of other processes only if it has committed nothing."""

import anyio

from tests.unit.calliope.orders import ItemAdded
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


@in_virtual_time
async def test_only_a_repetition_reads_the_end_of_the_log(cluster, monkeypatch):
    async def persist(event_id):
        await stream.persist(ItemAdded("tea"), event_id=event_id, replicas=2)

    a, b = await cluster.form("ab")
    stream = a.journal.replicated_event_stream("order", ItemAdded, follows="journal")
    reads, read_log = [], a.journal.store.read_log
    monkeypatch.setattr(a.journal.store, "read_log", lambda **options: reads.append(options) or read_log(**options))
    await persist("first")
    assert await b.journal.replicated_event_stream("order", ItemAdded).query().run_collect() == [ItemAdded("tea")]
    assert not reads
    # Another process may have stored the first attempt. A new event in the same turn must not spare it the read.
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(persist, "second")
        tasks.start_soon(persist, "first")
    assert len(reads) == 1
