"""When a space has work to do by itself, so that the hub opens it in time.

The times come from the journal, not from the objects of the application. So they are complete even if the application
has not loaded its timers yet, or has just been stopped.
"""

from math import inf

from calliope.domain.jobs.due import next_job, next_timer
from calliope.domain.processes.open_work import next_process
from calliope.journal import Journal
from crdts import LWWMap
from replication.keys.expiry_times import EXPIRY, as_expiry
from replication.keys.following.updates import EndOfPresent
from replication.spaces.nodes import SpaceNode


async def next_expiry(node: SpaceNode) -> float:
    """Return when the hub can delete the next key that expires, in seconds since 1970; infinity if there is none.

    With other members, a reopened node deletes a key only while devices are connected (`keys/expiring.py`). The space
    is open then anyway, and until then no replica returns the key.
    """
    due = inf
    if node.is_alone:
        updates = node.replicator.updates(prefix=EXPIRY, end_of_present=True)
        for update in await updates.take_while(lambda each: not isinstance(each, EndOfPresent)).run_collect():
            if not isinstance(update, EndOfPresent) and isinstance(update.value, LWWMap):
                due = min([due, *[expiry.time for expiry in map(as_expiry, update.value.value.values()) if expiry]])
    return due


async def next_work(journal: Journal) -> float:
    """Return when the next timer, job or process is due, in seconds since 1970; 0: now; infinity: never."""
    return min(await next_timer(journal), await next_job(journal), await next_process(journal))
