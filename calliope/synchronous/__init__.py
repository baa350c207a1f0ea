"""Use Calliope from synchronous code, such as Django or Flask views, Celery tasks, scripts and the Python shell.

`SyncJournal` has the calls of a journal without `await`, and works in every thread and after a fork. A `Bridge` carries
any other call from a thread into an event loop. Read `journal.py` first.
"""

from calliope.synchronous.bridge import Bridge, background_loop, bridge_to_this_loop
from calliope.synchronous.handles import Attached, SyncDecisions, SyncEventStream, SyncProjection, SyncRepository
from calliope.synchronous.journal import SyncJournal

__all__ = [
    "Attached",
    "Bridge",
    "SyncDecisions",
    "SyncEventStream",
    "SyncJournal",
    "SyncProjection",
    "SyncRepository",
    "background_loop",
    "bridge_to_this_loop",
]
