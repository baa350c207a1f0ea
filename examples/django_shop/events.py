"""The events of the shop, its outbox and its journal."""

from dataclasses import dataclass

from django.conf import settings

from calliope import event
from calliope.domain import Outbox
from calliope.synchronous import SyncJournal


@event("django-shop.order-placed")
@dataclass(frozen=True)
class OrderPlaced:
    """A customer has ordered a product."""

    product: str


outbox = Outbox(OrderPlaced)
journal = SyncJournal.open(settings.JOURNAL)  # a process opens it at its first call
