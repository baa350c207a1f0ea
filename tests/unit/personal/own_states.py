"""What `save_snapshot` does with the marks in a program's own state, as a story that runs on every store."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, Any

import pytest

from calliope import Journal
from calliope.inspection import remains_of
from calliope.personal import Personal
from tests.unit.personal.people import ADA, GRACE, Moved

Email = Annotated[str, Personal("customer_id")]


@dataclass
class Order:
    customer_id: str
    email: Email


async def saved(journal: Journal, state: Any, stream_id: str = "order", **options: Any) -> None:
    """Save a state for a stream that gets one more event without personal data."""
    reply = await journal.event_stream(stream_id, Moved).persist(Moved("ada", "GB"))
    await journal.snapshots.save_snapshot(stream_id, state, sequence_number=reply.sequence_number, **options)


async def loaded(journal: Journal, state_type: Any, stream_id: str = "order") -> Any:
    snapshot = await journal.snapshots.load_snapshot(stream_id, state_type)
    return snapshot and snapshot.state


async def check_own_states(open_journal: Callable[[], Journal]) -> None:
    """Save the looked-up addresses of two customers, and forget one of them."""
    of_ada, of_grace = Order("ada", ADA), Order("grace", GRACE)
    async with open_journal() as journal:
        await saved(journal, of_ada, "first")
        await saved(journal, of_grace, "second")
        assert ADA.encode() not in (await journal.store.load_snapshot("first", through=1)).payload
        with_cache = Order("grace", GRACE)
        with_cache.seen = {"payment-1"}
        with pytest.raises(ValueError, match="'seen' of Order is no field"):
            await saved(journal, with_cache, "second")
    async with open_journal() as journal:
        assert await loaded(journal, Order, "first") == of_ada
        assert (await remains_of(journal, "ada")).snapshots == ("first",)
        await journal.forget("ada")
        await saved(journal, of_ada, "third")  # it was in memory during the erasure
        assert [await loaded(journal, Order, each) for each in ("first", "second", "third")] == [None, of_grace, None]
        assert not await remains_of(journal, "ada")
