"""Refuses to delete streams whose rows a view would lose at the next erasure.

Without `on_forgotten`, an erasure rebuilds a view, and a deleted stream leaves no trace from which its rows could
return. Refusing the erasure instead would keep the person's data. So such a projection saves a note before it handles
any event, and the deletion is refused.
"""

from contextlib import suppress
from dataclasses import dataclass, replace

from calliope.errors import ReadOnlyJournalError, ViewNeedsEventsError
from calliope.event import event
from calliope.limits import RESERVED
from calliope.retention.choosing import Choice
from calliope.stores.notes import ids_with
from calliope.stores.protocol import StreamSummary
from calliope.stores.record import Selection, StreamKind
from calliope.stores.store import Store
from calliope.streams.decoding import UNDECODED
from calliope.streams.reading import stored_source
from calliope.streams.snapshots import SnapshotStore

_PREFIX = "calliope:rebuilt-view:"

_STREAMS_AT_ONCE = 1_024


@event("calliope.rebuilt-view")
@dataclass(frozen=True)
class RebuiltView:
    """The events of a view that each erasure rebuilds.

    Attributes:
        prefix: the start of the ids of their streams.
        types: their stored names.
        tags: the tags that they all have.
    """

    prefix: str
    types: list[str]
    tags: list[str]


async def note_view(snapshots: SnapshotStore, name: str, view: RebuiltView | None) -> None:
    """Save the note of a projection if it has changed. None says that no erasure rebuilds its view."""
    saved = await snapshots.load_snapshot(_PREFIX + name, RebuiltView)
    with suppress(ReadOnlyJournalError):  # the projection warns that it cannot report
        if view is None and saved is not None:
            await snapshots.delete_snapshots(_PREFIX + name)
        elif view is not None and (saved is None or saved.state != view):
            await snapshots.save_snapshot(_PREFIX + name, view, sequence_number=1)


async def check_views(
    store: Store, reader: Store, snapshots: SnapshotStore, choice: Choice, *, replicated: bool = False
) -> None:
    """Raise `ViewNeedsEventsError` if a choice of whole streams includes one that such a view needs.

    With `replicated`, such streams count too. Only the views of this journal are known.
    """
    async for note_id in ids_with(store, _PREFIX):
        note = await snapshots.load_snapshot(note_id, RebuiltView)
        if (
            note is not None
            and (stream_id := await _needed_stream(store, reader, choice, note.state, None if replicated else "plain"))
            is not None
        ):
            raise ViewNeedsEventsError(note_id.removeprefix(_PREFIX), stream_id)


async def _needed_stream(
    store: Store, reader: Store, choice: Choice, view: RebuiltView, kind: StreamKind | None
) -> str | None:
    chosen = choice.selection
    shorter, prefix = sorted([chosen.stream_id or chosen.prefix, view.prefix], key=len)
    if not prefix.startswith(shorter):
        return None
    types, tags = frozenset(view.types), chosen.tags.union(view.tags)
    handled = replace(chosen, prefix=prefix, types=types, tags=tags, kind=kind, skip_removed=True)
    if not await _has_any(reader, handled):  # the usual case needs no look at each stream
        return None
    after = ""
    while streams := await store.streams(prefix=prefix, after=after, limit=_STREAMS_AT_ONCE):
        for stream in streams:
            if (
                kind in (None, stream.kind)
                and chosen.stream_id in (None, stream.stream_id)
                and await _is_chosen(store, choice, stream)
                and await _has_any(reader, replace(handled, stream_id=stream.stream_id, kind=stream.kind))
            ):
                return stream.stream_id
        after = streams[-1].stream_id
    return None


async def _is_chosen(store: Store, choice: Choice, stream: StreamSummary) -> bool:
    if stream.kind == "plain":
        return await choice.cut_of(store, stream, is_archived=False, is_read=False) is not None
    selection = Selection(stream.stream_id, kind="replicated", skip_removed=True)
    others = stored_source(store, selection, 0, None, UNDECODED).filter(lambda each: not choice.includes(each))
    return not stream.stream_id.startswith(RESERVED) and await others.run_first(None) is None


async def _has_any(reader: Store, selection: Selection) -> bool:
    return await stored_source(reader, selection, 0, None, UNDECODED).run_first(None) is not None
