"""A late confirmation shrinks the window, unless the peer's own backlog explains the delay."""

import pytest

from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.core.links.delivery import Delivery


@pytest.mark.parametrize(
    ("seconds", "crossed_bytes", "shrinks"), [(2.4, 0, False), (4, 100, True), (4, 6_000, False), (6, 6_000, True)]
)
def test_the_wait_behind_a_crossing_backlog_does_not_shrink_the_window(seconds, crossed_bytes, shrinks):
    delivery = Delivery()
    delivery.incoming.move(0, 50_000)  # earlier traffic explains nothing
    before = delivery.pace.window_bytes
    delivery.send([LogEntry("a~1", 1, "operations", 0, bytes(5_000))], 0)
    delivery.incoming.move(1, crossed_bytes)
    delivery.confirm(VersionVector({"a~1": 1}), seconds, is_news=True)
    assert (delivery.pace.window_bytes < before) == shrinks
