"""A program that parks some of its events, for the commands that show them."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import anyio
from click.testing import CliRunner, Result

from calliope import Journal, RecordedEvent
from calliope.domain import Receptor, Send
from replication.commands.application import application


@dataclass(frozen=True)
class Invited:
    name: str


@dataclass(frozen=True)
class Mail:
    to: str


def calliope(*arguments: str | Path) -> Result:
    return CliRunner().invoke(application, [str(each) for each in arguments], prog_name="calliope")


def run_program(path: Path, *guests: str, refused: str = "", mails: int = 1) -> list[str]:
    """Run a program that invites guests and sends mails to them, until it has sent a number of mails."""
    mailed: list[str] = []

    async def main() -> None:
        done = anyio.Event()

        async def deliver(stream_id: str, command: Any, /, *, command_id: str) -> None:
            mailed.append(command.to)
            if len(mailed) == mails:
                done.set()

        def react(record: RecordedEvent[Invited]) -> Send:
            if record.data.name in refused.split():
                raise KeyError("address")
            return Send(Mail(record.data.name), to="mail")

        async with Journal.open(path) as journal:
            await journal.event_stream("party", Invited).persist([Invited(guest) for guest in guests])
            receptor = Receptor(journal, "mails", react, events=Invited, commands=Mail, deliver=deliver)
            async with receptor.running():
                await done.wait()

    anyio.run(main)
    return mailed
