"""A bank that settles transfers and kills itself after three of them, so the speed of the machine does not matter.

python -m tests.acceptance.bank_killing_itself PATH AFTER_POSITION
"""

import os
import signal
import sys

import anyio

from calliope import Journal
from examples.bank.account import MoneyReceived
from examples.bank.bank import Bank


async def main(path: str, after: int) -> None:
    async with Journal.open(path) as journal, Bank(journal).running():
        received = journal.live_records(after, types=MoneyReceived, event_type=MoneyReceived)
        await received.take(3).run_drain()
        os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    anyio.run(main, sys.argv[1], int(sys.argv[2]))
