"""A journal with a few rare events among many, and searches that are compared with the list of its records."""

from collections.abc import Sequence
from dataclasses import replace
from secrets import token_hex

from calliope.stores.protocol import EventStore
from calliope.stores.record import Selection, StoredRecord
from calliope.stores.store import Store
from calliope.testing.everything import everything
from calliope.testing.requests import PAYLOAD, append_of
from calliope.testing.search_contract import backwards
from calliope.testing.snapshot_contract import snapshot_of

LEFT = Selection(skip_removed=True)

RARE = (
    Selection(types=frozenset({"Rare"})),
    Selection(prefix="p"),
    Selection(tags=frozenset({"rare"})),
    Selection(since=5, before=6),
    Selection(types=frozenset({"Rare"}), tags=frozenset({"all"})),
)


async def write_haystack(store: EventStore, count: int = 120) -> list[StoredRecord]:
    """Append requests of one to three events. Two of them match the selections in `RARE`."""
    log: list[StoredRecord] = []
    for n in range(count):
        if n in (count // 4, count * 3 // 4):
            log += await store.append(append_of("parked", type="Rare", tags=("all", "rare"), timestamp=5))
        payloads = [PAYLOAD] * (1 + n % 3)
        log += await store.append(append_of(f"order-{n % 4}", *payloads, tags=("all",), timestamp=100 + n))
    return log


async def check_searches(
    store: EventStore, log: Sequence[StoredRecord], selections: Sequence[Selection] = RARE
) -> None:
    """Check that both directions find exactly the matching records."""
    for selection in selections:
        assert await everything(store, replace(selection, skip_removed=True)) == selection.among(log), selection
        assert await backwards(store, selection) == selection.among(log)[::-1], selection


async def live_a_day(store: Store, day: int, *, kept_days: int) -> None:
    """Write to a lasting stream and to a stream of the day, and remove what is too old."""
    for stream_id in ("lasting", f"day-{day}") * 2:
        await store.append(append_of(stream_id, tags=(f"day-{day}",), event_id=token_hex(8)))
    await store.save_snapshot(snapshot_of(f"day-{day}", 1))
    if day >= kept_days:
        await store.remove_events("lasting", through=2 * (day - kept_days + 1))
        assert await store.delete_stream(f"day-{day - kept_days}")
