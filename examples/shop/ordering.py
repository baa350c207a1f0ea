"""The ordering process: from the invoice to the end of the order, with a deadline for the payment. Pure functions.

    invoice created    -> set the deadline
    invoice paid       -> cancel the deadline, mark the order as paid
    deadline passed    -> let the order expire, which asks Invoicing to cancel the invoice
    invoice cancelled  -> cancel the order; the process ends
    shipment delivered -> complete the order; the process ends

A payment can arrive at the moment of the deadline. The invoice decides which was first, so the process receives exactly
one of the events `InvoicePaid` and `InvoiceCancelled`.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from calliope import RecordedEvent, event
from calliope.domain import CancelDeadline, Complete, Effect, Process, Send, SetDeadline
from examples.shop.identities import OrderId
from examples.shop.invoice import InvoiceCancelled, InvoiceCreated, InvoicePaid
from examples.shop.order import AcceptPayment, CancelOrder, CompleteOrder, ExpireOrder
from examples.shop.shipment import ShipmentDelivered


@event("shop.payment-missed")
@dataclass(frozen=True)
class PaymentMissed:
    """The message of the deadline."""

    order: OrderId


OrderingEvent = InvoiceCreated | InvoicePaid | InvoiceCancelled | ShipmentDelivered | PaymentMissed
OrderingCommand = AcceptPayment | ExpireOrder | CancelOrder | CompleteOrder


def correlate(record: RecordedEvent[OrderingEvent]) -> str:
    return str(record.data.order.uuid)


def react(state: None, happened: OrderingEvent) -> Effect | Sequence[Effect]:
    order = str(happened.order)
    match happened:
        case InvoiceCreated(pay_within=pay_within):
            return SetDeadline("payment", PaymentMissed(happened.order), after=pay_within)
        case InvoicePaid():
            return [CancelDeadline("payment"), Send(AcceptPayment(), to=order)]
        case PaymentMissed():
            return Send(ExpireOrder(), to=order)
        case InvoiceCancelled(reason=reason):
            return [Send(CancelOrder(reason), to=order), Complete()]
        case ShipmentDelivered():
            return [Send(CompleteOrder(), to=order), Complete()]


ORDERING = Process[None, OrderingEvent](None, correlate, react)
