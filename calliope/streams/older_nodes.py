"""Notices that a journal's node is of an earlier release. It begins no epochs, so its events can hide a restore.

Each node counts its starts in the fact `incarnation`. One that begins epochs writes "+" before the number. Earlier
releases read that as the same number, and leave it out when they start.
"""

import logging
import math
import time
from weakref import WeakKeyDictionary

from calliope.errors import CorruptJournalError, JournalFormatError
from calliope.stores.protocol import EventStore
from calliope.stores.read_only import ReadOnlyStore
from calliope.stores.replica.log_state import is_node_log
from calliope.stores.replica_store import ReplicaStore
from calliope.stores.tail import Tail

LOOK_SECONDS = 10.0
"""The least time between two reads of the fact by the readers of one open journal."""

_REMEDY = "If the journal went back to a copy of its files or to a dump, rebuild its views and reload its feeds"

_IS_OLDER = (
    "the last node of journal %s is of an earlier release, so views, feeds and conditions cannot notice a restore if"
    f" their last event has arrived again. Upgrade the node. {_REMEDY}"
)

_UNKNOWN = (
    "this process cannot check whether the node of journal %s is of an earlier release, whose events can hide a"
    " restore. On PostgreSQL, grant SELECT on the table replica_fact (%s)"
)

WAS_DOWNGRADED = (
    "a node of an earlier release has run on journal %s since this release, and its events can hide a restore."
    f" {_REMEDY}"
)

_next_looks = WeakKeyDictionary[Tail, float]()
_logger = logging.getLogger(__name__)


async def had_older_node(store: ReplicaStore) -> bool:
    """Return whether the last node that has started on a journal begins no epochs."""
    return not (await store.remembered()).get("incarnation", b"+").startswith(b"+")


async def warn_of_older_node(store: EventStore) -> None:
    """Log once if a reader of replicated events cannot rely on epochs."""
    if time.monotonic() < _next_looks.get(store.tail, -math.inf):
        return
    _next_looks[store.tail] = time.monotonic() + LOOK_SECONDS
    while isinstance(store, ReadOnlyStore):
        store = store.wrapped
    try:
        if isinstance(store, ReplicaStore) and await had_older_node(store):
            _next_looks[store.tail] = math.inf
            _logger.warning(_IS_OLDER, store.journal_id)
    except CorruptJournalError as error:  # a damaged replica log stops the node, but no reader of events
        _logger.debug(_UNKNOWN, store.journal_id, error)
    except JournalFormatError as error:  # a missing right
        _next_looks[store.tail] = math.inf
        if isinstance(store, ReplicaStore) and is_node_log(store.log_id):
            _logger.warning(_UNKNOWN, store.journal_id, error)
