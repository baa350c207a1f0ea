"""`Bank`: the accounts of one journal, the transfers between them, and the revenue."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from decimal import Decimal
from typing import Self

from calliope import Journal
from calliope.domain import ProcessManager, Repository
from examples.bank.account import (
    ACCOUNT,
    Account,
    AccountCommand,
    AccountEvent,
    MoneyReturned,
    MoneySent,
    OpenAccount,
    SendMoney,
    TransferCompleted,
    exists,
)
from examples.bank.identities import AccountId, TransferId
from examples.bank.revenue import Revenue, revenue_of
from examples.bank.transfer import TRANSFER, TransferCommand, TransferEvent

SNAPSHOT_EVERY = 100
TAKEOVER_SECONDS = 1.0
"""If a bank is killed, another one takes over its transfers after this time."""

Settlement = TransferCompleted | MoneyReturned
"""How a transfer ends."""


class Bank:
    """A bank. Several programs can run one on the same journal.

    Args:
        journal: the open journal.
        instance: the name of this bank. A bank continues the transfers of a killed bank of the same name at once. Never
            run two banks with the same name at the same time.
    """

    def __init__(self, journal: Journal, instance: str | None = None) -> None:
        self._journal = journal
        self._accounts = Repository(journal, ACCOUNT, AccountEvent, state_type=Account, snapshot_every=SNAPSHOT_EVERY)
        self._transfers = ProcessManager(
            journal,
            "transfer",
            TRANSFER,
            events=TransferEvent,
            commands=TransferCommand,
            deliver=self._accounts.execute,
            instance=instance,
            takeover_seconds=TAKEOVER_SECONDS,
        )
        self._projection, self._view = revenue_of(journal)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[Self]:
        """Settle transfers and add up the revenue during the block."""
        async with self._projection.running(), self._transfers.running():
            yield self

    async def open(self, account_id: AccountId, opening_balance: Decimal) -> Account:
        """Open an account. Raise `Rejection` if it exists or the balance is negative."""
        return await self.execute(account_id, OpenAccount(opening_balance))

    async def execute(self, account_id: AccountId, command: AccountCommand, *, name: str | None = None) -> Account:
        """Execute a command and return the new state of the account. Raise `Rejection` if the account rejects it.

        Args:
            account_id: the account.
            command: the command.
            name: a name for this command. A repetition with the same name has no effect.
        """
        return (await self._accounts.execute(account_id, command, command_id=name)).state

    async def transfer(
        self, sender: AccountId, receiver: AccountId, amount: Decimal, transfer: TransferId | None = None
    ) -> Settlement:
        """Transfer money and return the outcome: the money was received, or returned with the reasons.

        Args:
            sender: the account that pays.
            receiver: the account that receives the money.
            amount: the amount without the fee.
            transfer: the id of the transfer. Repeating a transfer moves no money and returns its outcome.

        Raises:
            Rejection: the sender's account rejected the transfer; no money was sent.

        If the call is cancelled after the money was sent, the money stays under way until a running bank settles it.
        """
        transfer = transfer or TransferId.new()
        await self.execute(sender, SendMoney(transfer, sender, receiver, amount), name=str(transfer))
        return await self.settlement(sender, transfer)

    async def settlement(self, sender: AccountId, transfer: TransferId) -> Settlement:
        """Wait until a transfer ends and return its outcome."""
        events = self._journal.event_stream(str(sender), AccountEvent).live_query()
        settlements = events.filter(lambda event: isinstance(event, Settlement) and event.transfer == transfer)
        settlement = await settlements.run_first()
        assert isinstance(settlement, Settlement)
        return settlement

    async def settle(self) -> int:
        """Wait until all transfers that are under way now are settled. Return their number."""
        underway: set[TransferId] = set()
        position = 0
        async for record in self._journal.records(prefix="account-", event_type=AccountEvent):
            position = record.position
            match record.data:
                case MoneySent(transfer):
                    underway.add(transfer)
                case TransferCompleted(transfer) | MoneyReturned(transfer):
                    underway.remove(transfer)
        later = self._journal.live_records(position, prefix="account-", event_type=AccountEvent)
        settled = later.filter(lambda record: isinstance(record.data, Settlement) and record.data.transfer in underway)
        await settled.take(len(underway)).run_drain()
        return len(underway)

    async def account(self, account_id: AccountId) -> Account:
        """Return an account. Raise `Rejection` if it does not exist."""
        account = (await self._accounts.load(account_id)).state
        exists.check(account)
        return account

    async def revenue(self) -> Revenue:
        """Return the revenue, including all events that are stored now."""
        await self._projection.wait_for((await self._projection.status()).head)
        return self._view.view
