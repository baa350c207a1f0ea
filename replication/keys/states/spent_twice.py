"""Reports rights of a `BoundedCounter` that were used twice. Offline, no design can prevent that."""

import logging

from calliope.errors import shortened
from crdts.counters.bounded import take_spent_twice
from replication.keys.states.key_state import KeyState

_logger = logging.getLogger("calliope.replication")


def report_spent_twice(state: KeyState, log_id: str) -> None:
    """Log an error if the change that a log has just made to a key took over rights that were gone."""
    for typed in state.types.values():
        if amount := take_spent_twice(typed.shown):
            _logger.error(
                "key %s: log %s took over rights to %d of a BoundedCounter that were spent or cleared concurrently. "
                "The counter is too high by this amount, so its true value may be below zero",
                shortened(state.key),
                shortened(log_id),
                amount,
            )
