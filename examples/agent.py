"""A support agent as a workflow: it asks a model, runs tools and sub-agents, and waits for an approval.

    python -m examples.agent work --crash   # works on a ticket; is killed in the middle of the refund
    python -m examples.agent watch          # in another terminal: prints what the agent reports, until it ends
    python -m examples.agent approve        # in another terminal, once the agent waits; or: decline
    python -m examples.agent work           # continues within about 8 seconds, and refunds only once

You can also kill the agent yourself, at any moment. Each step prints a line, so you see that no stored step runs again.
The model is a local stand-in with fixed answers. Delete `agent.db` to begin again.
"""

import argparse
import asyncio
import os
import signal
import sys
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal

from calliope import CalliopeError, Journal
from calliope.domain import Rejection, WorkflowRun, Workflows, current_step_id

TICKET = "ticket-1"
TURNS_MAX = 10
PARCELS = {"A-1": "delivered", "A-2": "lost"}


@dataclass
class Action:
    """What the model wants to do next."""

    kind: Literal["delegate", "track", "refund", "answer"]
    arguments: list[str]


@dataclass
class Review:
    """The signal with a person's decision."""

    is_approved: bool


@dataclass
class Progress:
    """What the agent reports before each action."""

    turn: int
    action: Action


@dataclass
class Refunded:
    """The event in the ledger, which stands in for a payment provider."""

    order: str


async def ask_model(messages: list[str]) -> Action:
    """Stand in for a language model. A real one may answer differently each time, so this must be a step."""
    print("model reads:", messages[-1], flush=True)
    match messages[-1].split():
        case ["complaint", "about", *orders]:
            return Action("delegate", [f"find {order}" for order in orders])
        case ["find", order]:
            return Action("track", [order])
        case [*_, order, "is", "lost"] if messages[0].startswith("complaint"):
            return Action("refund", [order])
        case _:
            return Action("answer", [messages[-1]])


@dataclass
class Tools:
    """The agent's effects. They are methods, because a step's arguments are data, and a journal is not."""

    journal: Journal
    crashes: bool

    async def track(self, order: str) -> str:
        print("tool tracks", order, flush=True)
        return f"{order} is {PARCELS[order]}"

    async def ask_for_review(self, order: str) -> None:
        print(f"may I refund {order}? Run this program with approve or decline", flush=True)

    async def refund(self, order: str) -> str:
        print("tool refunds", order, flush=True)
        # Each attempt has the same id, so the ledger recognises the repetition after a kill.
        await self.journal.event_stream("ledger", Refunded).persist(Refunded(order), event_id=current_step_id())
        if self.crashes:  # the worst moment: the money is paid, but the step's result is not stored
            os.kill(os.getpid(), signal.SIGTERM if sys.platform == "win32" else signal.SIGKILL)
        return f"{order} is refunded"


@dataclass
class Agent:
    """The workflow. It keeps the conversation in a plain list, which a replay fills again."""

    tools: Tools

    async def solve(self, run: WorkflowRun, task: str) -> str:
        messages = [task]
        for turn in range(1, TURNS_MAX + 1):
            action = await run.step(ask_model, messages)
            run.report(Progress(turn, action))
            match action:
                case Action("delegate", tasks):
                    messages += await run.gather(*[run.child(self.solve, each) for each in tasks])
                case Action("track", [order]):
                    messages.append(await run.step(self.tools.track, order))
                case Action("refund", [order]):
                    messages.append(await self.refund_if_approved(run, order))
                case Action("answer", [text]):
                    return text
                case unknown:
                    messages.append(f"cannot do {unknown}")
        raise Rejection(f"the model has found no answer in {TURNS_MAX} turns")

    async def refund_if_approved(self, run: WorkflowRun, order: str) -> str:
        await run.step(self.tools.ask_for_review, order)
        try:
            review = await run.receive(Review, timeout=timedelta(days=2))
        except TimeoutError:
            return f"nobody has reviewed the refund of {order}"
        if not review.is_approved:
            return f"the refund of {order} is declined"
        return await run.step(self.tools.refund, order)


async def work(url: str, *, crashes: bool) -> None:
    async with Journal.open(url) as journal:
        agent = Agent(Tools(journal, crashes))
        support = Workflows(journal, "support", {"solve": agent.solve})
        async with support.running():
            print("answer:", await support.execute(TICKET, agent.solve, "complaint about A-1 A-2"))
        refunds = await journal.records(types=Refunded).run_collect()
        print("refunds in the ledger:", len(refunds))


async def watch(url: str) -> None:
    """Print the reports so far, and then each new one. This needs no running worker."""
    async with Journal.open(url) as journal:
        async for progress in Workflows(journal, "support").reports(TICKET, Progress):
            print(f"turn {progress.turn}: {progress.action.kind}", ", ".join(progress.action.arguments), flush=True)


async def review(url: str, *, is_approved: bool) -> None:
    """Send the decision. This needs neither the agent's code nor a running worker."""
    async with Journal.open(url) as journal:
        await Workflows(journal, "support").signal(TICKET, Review(is_approved))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        prog="python -m examples.agent", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("command", nargs="?", choices=["work", "watch", "approve", "decline"], default="work")
    parser.add_argument("--journal", default="agent.db", help="a file or the URL of a journal")
    parser.add_argument("--crash", action="store_true", help="kill this process in the middle of the refund")
    arguments = parser.parse_args()
    try:
        if arguments.command == "work":
            asyncio.run(work(arguments.journal, crashes=arguments.crash))
        elif arguments.command == "watch":
            asyncio.run(watch(arguments.journal))
        else:
            asyncio.run(review(arguments.journal, is_approved=arguments.command == "approve"))
    except CalliopeError as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        sys.exit("stopped; run it again to continue")
