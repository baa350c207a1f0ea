"""A replicated stream of orders for tests."""

from calliope import (
    Journal,
    ReplicatedEventStream,
)
from tests.unit.calliope.orders import OrderEvent


def stream(journal: Journal, replica_id: str, stream_id: str = "order-17") -> ReplicatedEventStream[OrderEvent]:
    return journal.replicated_event_stream(stream_id, OrderEvent, replica_id=replica_id, follows="observed")


def skus(records: object) -> list[str]:
    assert isinstance(records, (list, tuple))
    return [record.data.sku for record in records]
