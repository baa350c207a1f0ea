"""The ids of the shop. A reservation, its order, invoice and shipment share one UUID, so each id gives the others."""

from calliope.domain import Identifier


class ReservationId(Identifier):
    prefix = "reservation"


class OrderId(Identifier):
    prefix = "order"


class InvoiceId(Identifier):
    prefix = "invoice"


class ShipmentId(Identifier):
    prefix = "shipment"


def sibling[Id: Identifier](kind: type[Id], identifier: Identifier) -> Id:
    """Return the id of another type that belongs to the same order."""
    return kind(f"{kind.prefix}-{identifier.uuid}")
