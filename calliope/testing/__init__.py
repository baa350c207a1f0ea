"""Test kit for authors of event stores and of code that uses them; it needs pytest (extra `testing`).

Start reading at `event_store_contract.py`.

`EventStoreContract` checks every promise of `calliope.stores.protocol`. `ReplicaStoreContract`,
`RemovingStoreContract`, `SearchingStoreContract` and `ConditionalStoreContract` check the additional
promises of `replica_store`, `removing`, `searching` and `conditions` there. `DeletingStoreContract` is for
stores that delete replicated events.
With `ManualClock`, a test of an hour takes no time.
"""

import pytest

pytest.register_assert_rewrite(  # so that failing assertions show their values
    *[
        f"calliope.testing.{part}_contract"
        for part in ("append", "condition", "durable", "live", "read", "removal", "replica", "search", "snapshot")
    ],
    "calliope.testing.deletion_contract",
    "calliope.testing.durable_replica_contract",
    "calliope.testing.replica_state_contract",
    "calliope.testing.everything",
    "calliope.testing.log_entries",
)

from calliope.flow.clock import ManualClock  # noqa: E402 - must follow the registration
from calliope.testing.condition_contract import ConditionalStoreContract  # noqa: E402
from calliope.testing.event_store_contract import (  # noqa: E402
    DeletingStoreContract,
    DurableDeletingStoreContract,
    DurableEventStoreContract,
    DurableRemovingStoreContract,
    DurableReplicaStoreContract,
    EventStoreContract,
    RemovingStoreContract,
    ReplicaStoreContract,
)
from calliope.testing.search_contract import SearchingStoreContract  # noqa: E402

__all__ = [
    "ConditionalStoreContract",
    "DeletingStoreContract",
    "DurableDeletingStoreContract",
    "DurableEventStoreContract",
    "DurableRemovingStoreContract",
    "DurableReplicaStoreContract",
    "EventStoreContract",
    "ManualClock",
    "RemovingStoreContract",
    "ReplicaStoreContract",
    "SearchingStoreContract",
]
