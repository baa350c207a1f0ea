"""Starts a child, and tells its parent of its end. Both may be repeated."""

from contextlib import suppress
from dataclasses import replace
from functools import partial

from calliope.domain.workflows.core.calls import ChildStart
from calliope.domain.workflows.core.history import Summary
from calliope.domain.workflows.core.lines import line_of
from calliope.domain.workflows.core.replay import Erased, LostKeyError
from calliope.domain.workflows.core.retries import Answer, Failure
from calliope.domain.workflows.errors import UnknownWorkflowError
from calliope.domain.workflows.events import OWN_KEY, Ended, Signalled, Started, WorkerEvent
from calliope.domain.workflows.storage.keys import Keys
from calliope.domain.workflows.storage.reading import read_summary
from calliope.domain.workflows.storage.writing import new_start
from calliope.domain.workflows.values.stored import packed, unpacked
from calliope.domain.workflows.worker.parts import Parts, Shift
from calliope.limits import STREAM_ID_BYTES_MAX
from calliope.runtime.waking import SharedReads


async def start_child(child: ChildStart, parent_id: str, parent: Summary, shift: Shift) -> Answer | Failure | None:
    """Start a child unless that was done. It is "rejected" if another workflow has its id. None: plan again."""
    streams, is_replicated = shift.parts.streams, parent.is_replicated
    if (reason := await _why_not(child, parent_id, parent.start, shift.parts)) is not None:
        return Failure("unstorable", reason)
    # A repetition must not make a new key for a person who was forgotten meanwhile.
    found = await _brief_summary(child.id, shift.parts) if child.person or child.call else None
    if found is None:
        try:
            start = await _new_start(child, parent_id, parent, shift.parts)
        except Erased, LostKeyError:  # the next plan meets the same error, or makes a new key
            return None
        if await (
            streams.start(child.id, start, is_replicated=is_replicated, is_cancelled=True)
            if child.is_cancelled
            else shift.start(child.id, start, is_replicated)
        ):
            return Answer("value", None)
    if child.call is not None and (found or await streams.summary(child.id)).start.call != child.call:
        return Answer("rejected", None)
    if child.is_cancelled:
        await streams.cancel(child.id)
    return Answer("value", None)


async def tell_parent(child_id: str, start: Started, end: Ended, shift: Shift) -> None:
    """Tell a parent of its child's end. If they share their key, an erased child has an erased parent."""
    assert start.parent is not None
    if not (has_own_key := start.function.startswith(OWN_KEY)) and end.state == "erased":
        return
    # Each child would read the ends of all others that have just written, which may be hundreds.
    parts, reads = shift.parts, shift.parent_reads.setdefault(start.parent, SharedReads())
    with suppress(UnknownWorkflowError, Erased):  # it was skipped and then deleted, or it is erased
        if (parent := await reads.latest(partial(parts.streams.summary, start.parent, is_brief=True))).end is None:
            data = await _end_for(parent.start, start, end, parts) if has_own_key else end.data
            signal = Signalled("", data, parts.wall_clock(), child_id)
            await parts.streams.add(start.parent, parent, signal, f"child {child_id}")


async def _why_not(child: ChildStart, parent_id: str, parent: Started, parts: Parts) -> str | None:
    if len((parts.streams.prefix + child.id).encode()) > STREAM_ID_BYTES_MAX:
        return f"the id of a child {child.function} is too long"
    if child.person is not None and parts.streams.journal.keyring is None:
        return f"a child {child.function} has a person, but its worker has no keys"
    if child.function in parts.limits and not child.is_cancelled and await _is_behind(child, parent_id, parent, parts):
        return (
            f"a child {child.function} shares its limit with a workflow that waits for it. Such workflows could take"
            " all places, and wait for ever. Register a second function for the child, and retry"
        )
    return None


async def _is_behind(child: ChildStart, ancestor_id: str, ancestor: Started, parts: Parts) -> bool:
    """Return whether a child would stand in the line of its parent, or of an earlier ancestor."""
    line = line_of(parts.limits, child.id, child.function)
    while line_of(parts.limits, ancestor_id, ancestor.function_name) != line:
        if ancestor.parent is None or (found := await _brief_summary(ancestor.parent, parts)) is None:
            return False
        ancestor_id, ancestor = ancestor.parent, found.start
    return True


async def _brief_summary(workflow_id: str, parts: Parts) -> Summary | None:
    return await read_summary(parts.streams.journal, parts.streams.prefix + workflow_id, WorkerEvent)


async def _new_start(child: ChildStart, parent_id: str, parent: Summary, parts: Parts) -> Started:
    function, key_id = child.function, parent.start.key_id
    if child.person is not None:
        function = OWN_KEY + function
        key_id = await parts.streams.key_for(child.id, child.person, is_replicated=parent.is_replicated)
    await (keys := Keys(parts.streams.journal, key_id)).fetch()
    # The parent's salt outlives the erasure of this person, and would reveal guessable arguments of steps.
    salt = child.salt if child.person is None else await keys.private(child.salt)
    start = new_start(
        function, child.arguments, keys, parts.wall_clock(), person=child.person, parent=parent_id, salt=salt
    )
    return replace(start, call=child.call, person=start.person or parent.start.person)


async def _end_for(parent: Started, child: Started, end: Ended, parts: Parts) -> bytes:
    """Return the data of an end with the parent's key. The text of an error may name the person, and stays here."""
    journal, state, detail = parts.streams.journal, "erased" if end.state == "erased" else "skipped", ""
    try:
        if end.data:
            await (own_keys := Keys(journal, child.key_id)).fetch()
            state, detail = unpacked(own_keys.opened(end.data))
    except Erased:
        state = "erased"
    await (keys := Keys(journal, parent.key_id)).fetch()
    return keys.sealed(packed([state, end.error if state == "failed" and isinstance(detail, str) else detail]))
