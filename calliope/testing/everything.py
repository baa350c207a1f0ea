"""Read all records of a store, page by page, and check each page."""

from calliope.stores.protocol import EventStore, Page
from calliope.stores.record import Selection, StoredRecord

ALL = Selection()


async def everything(
    store: EventStore, selection: Selection = ALL, *, after: int = 0, limit: int = 1_000
) -> list[StoredRecord]:
    """Return all matching records in order; if the selection names a stream, only those of that stream.

    Raises:
        AssertionError: a page is too long, goes backwards or does not advance.
    """
    records: list[StoredRecord] = []
    through = -1
    while True:
        if selection.stream_id is None:
            page = await store.read_all(selection, after=after, limit=limit)
            after = max(after, page.through)
        else:
            page = await store.read_stream(selection.stream_id, after=after, limit=limit)
        check_page(page, limit)
        records += page.records
        if selection.stream_id is not None and records:
            after = records[-1].sequence_number
        if page.complete:
            return records
        assert page.through > through, f"{page.through} follows {through}: reading does not advance"
        through = page.through


def check_page(page: Page, limit: int) -> None:
    """Check that a page is consistent.

    Raises:
        AssertionError: the page is longer than requested, out of order, or has records after `through`.
    """
    positions = [record.position for record in page.records]
    assert len(positions) <= limit
    assert positions == sorted(set(positions))
    assert not positions or positions[-1] <= page.through
    assert not positions or positions[-1] <= page.head
