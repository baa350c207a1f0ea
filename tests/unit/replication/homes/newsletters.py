"""A receptor that sends six parts for each sale, one after another, and stops in the middle."""

import anyio

from calliope import Journal
from calliope.domain import ParkedEvents, Receptor, Send
from tests.helpers.waiting import until
from tests.unit.replication.homes.box_office import Sold


def newsletter(journal: Journal, home: str, send, name: str = "texts", to: str = "list", **options) -> Receptor:
    return Receptor(
        journal,
        name,
        lambda _: [Send(Sold(part), to=to) for part in range(6)],
        events=Sold,
        commands=Sold,
        deliver=lambda to, part, command_id: send(part.seats),
        attempts=1,
        home=home,
        **options,
    )


async def stop_within(journal: Journal, home: str, name: str = "texts") -> None:
    """Send the parts 0, 1 and 3, park part 2, and stop."""
    reached = anyio.Event()

    async def send(part: int) -> None:
        if part == 2:
            raise ValueError("the mailbox is full")
        if part == 4:
            reached.set()
            await anyio.sleep_forever()

    async with newsletter(journal, home, send, name, stop_seconds=0.1).running():
        await until(reached.is_set)


async def check_the_rest(journal: Journal, home: str, name: str = "texts") -> None:
    """Check that a resumed receptor parks the sale while its receiver differs, and then sends the open parts."""
    events, sent = ParkedEvents(journal), []

    async def parked() -> list:
        return [each for each in await events.all() if each.follower == f"receptor:{name}"]

    async with newsletter(journal, home, sent.append, name, to="another list").running():
        await until(parked)
    await events.retry(*await parked())
    async with newsletter(journal, home, sent.append, name).running():
        await until(lambda: 5 in sent)
    assert sent == [2, 4, 5]
