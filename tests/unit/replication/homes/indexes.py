"""A projection that depends on the order of concurrent sales."""

from calliope.domain import AtLeastOnce, JournalOffsets, Projection
from tests.unit.replication.homes.box_office import Sold


def index(node, rows: list[int], *, replays: bool = True, failing: list[int] | None = None, **options) -> Projection:
    """Return a projection that lists the sales. It fails once for each entry of `failing`."""
    target = AtLeastOnce(rows, JournalOffsets(node.journal))
    projection = Projection("index", node.journal, target, home=node.replica_id, **options)

    @projection.on(Sold)
    def add(record, rows) -> None:
        if failing and record.data.seats in failing:
            failing.remove(record.data.seats)
            raise ValueError("the index is busy")
        rows.append(record.data.seats)

    if replays:
        projection.on_replay(lambda stream_id, rows: rows.clear())
    return projection


async def write(node, seats: int) -> None:
    stream = node.journal.replicated_event_stream("hall", Sold, replica_id=node.replica_id, follows="journal")
    await stream.persist(Sold(seats))
