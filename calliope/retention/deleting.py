"""Delete whole streams, so that a later call can complete what a killed process began.

The ledger gets an event before and after. The first lists the streams, and ensures that none of them has the newest
event of the journal. The second tells other processes to check their aggregates in memory.
"""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from calliope.retention.closed import set_closed
from calliope.retention.deleted import note_deletions
from calliope.retention.ledger import Deletion, Gap, Ledger, change_ledger
from calliope.retention.reader import WholeReader
from calliope.retention.stamps import Stamps
from calliope.retention.stream_ends import last_removed
from calliope.runtime.submitting import submitted_in_order
from calliope.stores.store import Store


async def delete_streams(
    store: Store, reader: WholeReader, deletions: Sequence[Deletion], timestamp: int, leaving: Stamps = ()
) -> list[str]:
    """Delete streams in a journal and in its archive; return the ids of those that got no newer event and are gone."""
    archive, deleted, gaps = reader.archive, list[str](), list[Gap]()

    def begun(ledger: Ledger) -> Ledger:
        return replace(ledger, deletions=tuple(dict.fromkeys([*ledger.deletions, *deletions])), may_lack_streams=True)

    def ended(ledger: Ledger) -> Ledger:
        done = set(deletions)
        others = tuple(each for each in ledger.deletions if each not in done)
        return replace(ledger, deletions=others).with_gaps(gaps)

    async def delete(deletion: Deletion) -> None:
        stream_id = deletion.stream_id
        if deletion.archive_id:
            await set_closed(store, stream_id, timestamp, closed=True)
        if await store.delete_stream(stream_id, last_position=deletion.last_position):
            deleted.append(stream_id)
            if archive is not None and not deletion.archive_id:
                await archive.delete_stream(stream_id, deletion.last_position, timestamp)
        elif (error := await last_removed(store, stream_id)) is not None and error.through >= deletion.first_number:
            # A writer continued the stream after its first events were gone.
            gaps.append(replace(Gap.reported_by(error), archive_id=deletion.archive_id))

    await note_deletions(store, deletions, timestamp)
    await change_ledger(store, begun, timestamp, always=True, leaving=leaving)
    await submitted_in_order([partial(delete, deletion) for deletion in deletions])
    await change_ledger(store, ended, timestamp, always=True)
    reader.removals.expire()
    store.tail.withhold()
    return deleted
