"""Determines where a new follower starts: at the first event, now, or at a given position.

The position is recorded in the follower's log before anything is handled. So "now" means the moment of the very first
run, even if that run was killed, if several processes started together, or if the follower's checkpoint is lost.

A new or restored site may receive the *history* of its cluster only after that moment. So there the time is recorded
too, and replicated events from before it are left out. Once the site has caught up, positions alone decide again, so
that a peer with a slow clock loses no later event.
"""

from typing import Literal
from weakref import WeakKeyDictionary

from calliope.domain.homes import watch_of
from calliope.domain.reacting.follower_log import FollowerLog
from calliope.journal import Journal
from calliope.limits import checked_number
from calliope.stores.postgres.standby import head_after_standby

After = int | Literal["now"]
"""The position of the journal after which a new follower starts; "now": after the last event stored at that time."""

_starts = WeakKeyDictionary[Journal, dict[str, tuple[int, int]]]()
"""Where followers have started, and after how many setbacks. A later one can take that record from the journal."""


def checked_after(after: After) -> After:
    """Return a starting position if it is valid.

    Raises:
        TypeError, ValueError: it is neither "now" nor a position.
    """
    if isinstance(after, str) and after != "now":
        raise ValueError(
            f'after must be a position of the journal or "now", not {after!r}. Pass record.position instead of a'
            " bookmark: a follower stores its own progress, and detects restores by itself"
        )
    return after if after == "now" else checked_number("after", after)


async def first_position(journal: Journal, log: FollowerLog, after: After, *, is_waiting: bool = False) -> int:
    """Return the position after which a follower without a checkpoint starts, and record it.

    `is_waiting` says that the follower waits for its home, whose node may never have run.

    Raises:
        ValueError: the journal has no such position.
    """
    await log.load()
    setbacks, starts = journal.store.tail.setbacks, _starts.setdefault(journal, {})
    earlier, known = starts.get(log.follower, (0, len(setbacks)))
    if log.started_at is not None:
        position = log.started_at
    elif known < len(setbacks):
        position = await log.start_at(min(earlier, *setbacks[known:]))
    else:
        position = await _new_start(journal, log, after, is_waiting=is_waiting)
    if after != 0:
        starts[log.follower] = position, len(setbacks)
    return position


async def _new_start(journal: Journal, log: FollowerLog, after: After, *, is_waiting: bool) -> int:
    if after == 0:
        return 0
    if after == "now":
        site, now = watch_of(journal).site, journal.now()
        awaits_history = is_waiting or (site.awaits_history and site.replica_id)
        return await log.start_at(await journal.head(), now if awaits_history else 0)
    if after > (head := await head_after_standby(journal.store, after, log.title)):
        raise ValueError(f"{log.title} cannot start after position {after}: the journal ends at {head}")
    return await log.start_at(after)
