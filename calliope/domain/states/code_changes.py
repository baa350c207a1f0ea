"""The note `calliope:code:…`: when the code that computes some states has changed.

It judges the snapshots whose labels cannot be compared: those of another Python, of earlier releases, and of
`save_snapshot`. Such a snapshot counts unless the code has changed after its time.

A lost or unwritten note does no harm beyond that: these snapshots then count as if the code had never changed.
"""

import logging
from collections.abc import Collection
from hashlib import blake2b

import anyio

from calliope.domain.states.digest import COMPILER_TAG
from calliope.errors import JournalError
from calliope.journal import Journal

NOTE_PREFIX = "calliope:code:"

WRITE_SECONDS_MAX = 0.25
"""How long a load waits for a write that only saves later work. Its caller may hold the journal's lock."""

LABELS_NOTED_MAX = 32

type Note = dict[str, tuple[int, list[str]]]
"""For each label in hexadecimal: when it replaced other code, or 0, and the stored names of its events."""

_logger = logging.getLogger(__name__)


async def last_change(journal: Journal, name: str, label: bytes, events: Collection[str], *, is_new: bool) -> int:
    """Return when some code has replaced other code, in microseconds since 1970; 0 if that is not known.

    If the note lacks the label, add it.

    Args:
        journal: has the note.
        name: tells the streams of this code from others, in each release of the program.
        label: the label of the code.
        events: the stored names of its events.
        is_new: whether a snapshot shows that other code has run before. That code may have written no note.
    """
    note_id = NOTE_PREFIX + blake2b(name.encode(), digest_size=16).hexdigest()
    saved = await journal.snapshots.load_snapshot(note_id, Note)
    note = {} if saved is None else saved.state
    if (own := label.hex()) in note:
        return note[own][0]
    # Two modules may each have a `State` and an `evolve`. Without a common event, neither replaces the other.
    earlier = {each: time for each, (time, names) in note.items() if any(name in events for name in names)}
    if is_new or any(each.startswith(COMPILER_TAG.hex()) for each in earlier):
        changed_at = journal.now()
    else:  # the first code, or the first with this compiler
        changed_at = max(earlier.values(), default=0)
    note[own] = changed_at, sorted(events)
    try:
        with anyio.move_on_after(WRITE_SECONDS_MAX):
            newest = dict(sorted(note.items(), key=lambda each: each[1][0])[-LABELS_NOTED_MAX:])
            await journal.snapshots.save_snapshot(note_id, newest, sequence_number=1, state_type=Note)
    except JournalError as error:  # the journal is read-only, full or unavailable
        _logger.debug("the code of %s cannot be noted: %s", name, error)
    return changed_at
