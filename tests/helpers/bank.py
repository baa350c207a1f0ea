"""A program with aggregates that runs on this release and the last one, also frozen. It imports nothing of the tests.

Its arguments are the fee that `evolve` subtracts, and steps: `book`, `delete` or `load`. The last one prints, for each
aggregate, its total and the number of events that `evolve` has got.
"""

import asyncio
import sys
import warnings
from dataclasses import dataclass

from calliope import Journal
from calliope.domain import Decider, Repository, all_stand

FEE = int(sys.argv[1]) if __name__ == "__main__" else 0

applied = []


@dataclass(frozen=True)
class Booked:
    cents: int


@dataclass
class Account:
    lines: list[list[int]]


def net(event):
    """`-OO` removes this line, and `-O` the next one."""
    assert event.cents
    applied.append(event)
    return event.cents - FEE


def sharing(state, event):
    line = [sum(state.lines[0]) + net(event)]
    return Account([line, line])


STATES = {
    "number": (int, 0, lambda state, event: state + net(event), int),
    "dict": (dict[str, int], {}, lambda state, event: {"a": state.get("a", 0) + net(event)}, lambda state: state["a"]),
    "shared": (Account, Account([[]]), sharing, lambda state: state.lines[0][0]),
    "replicated": (int, 0, lambda state, event: net(event) + state, int),
}


async def main(steps):
    warnings.simplefilter("error")
    async with Journal.open("bank.db") as journal:
        for step in steps:
            if step == "delete":
                assert (await journal.delete_events(prefix="bank-", needs_snapshot=True)).events
                continue
            for name, (state_type, initial, evolve, total_of) in STATES.items():
                options = {"replica_id": "here", "conflict_policy": all_stand} if name == "replicated" else {}
                options |= {"state_type": state_type, "snapshot_every": 2, "prefix": f"bank-{name}-"}
                accounts = Repository(journal, Decider(initial, lambda command, _: command, evolve), Booked, **options)
                applied.clear()
                for _ in range(6 if step == "book" else 0):
                    await accounts.execute("1", Booked(100))
                if step == "load":
                    print(total_of((await accounts.load("1")).state), len(applied), end="; ")


def printed(total, applied_count=0):
    """Return what `load` prints. A shared snapshot leaves out two events."""
    return f"{total} {applied_count}; " * 3 + f"{total} {applied_count or 2}; "


if __name__ == "__main__":
    asyncio.run(main(sys.argv[2:]))
