"""The process of a transfer between two accounts. Pure functions without I/O.

    money sent     -> ask the receiving account to accept it
    money received -> tell the sending account; the process ends
    money refused  -> return the money and the fee to the sending account; the process ends

The journal contains each of these steps, so after a crash the process continues where it stopped.
"""

from collections.abc import Sequence

from calliope import RecordedEvent
from calliope.domain import Complete, Effect, Process, Send
from examples.bank.account import CompleteTransfer, MoneyReceived, MoneyRefused, MoneySent, ReceiveMoney, ReturnMoney
from examples.bank.identities import TransferId

TransferEvent = MoneySent | MoneyReceived | MoneyRefused
TransferCommand = ReceiveMoney | CompleteTransfer | ReturnMoney


def correlate(record: RecordedEvent[TransferEvent]) -> str:
    return str(record.data.transfer.uuid)


def react(state: None, happened: TransferEvent) -> Effect | Sequence[Effect]:
    transfer_id: TransferId = happened.transfer
    match happened:
        case MoneySent(sender=sender, receiver=receiver, amount=amount):
            return Send(ReceiveMoney(transfer_id, sender, amount), to=str(receiver))
        case MoneyReceived(sender=sender):
            return [Send(CompleteTransfer(transfer_id), to=str(sender)), Complete()]
        case MoneyRefused(sender=sender, reasons=reasons):
            return [Send(ReturnMoney(transfer_id, reasons), to=str(sender)), Complete()]


TRANSFER = Process[None, TransferEvent](None, correlate, react)
