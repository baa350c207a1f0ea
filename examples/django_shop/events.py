"""The events of the shop, and its outbox."""

from dataclasses import dataclass

from calliope import event
from calliope.domain import Outbox


@event("django-shop.order-placed")
@dataclass(frozen=True)
class OrderPlaced:
    """A customer has ordered a product."""

    product: str


outbox = Outbox(OrderPlaced, strict_order=True)
