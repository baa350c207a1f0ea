"""The devices of a story, and what the operator and the test know about each space."""

import asyncio
from dataclasses import dataclass, field
from pathlib import Path

from replication import Node
from replication.spaces import Reader
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import items
from tests.integration.spaces.machine.processes import SETTINGS, HubProcess, Route


@dataclass(eq=False)
class Customer:
    """A space.

    Attributes:
        written: all items that may appear. The late writes of revoked devices are not among them.
        at_hub: the items that its hub is known to hold. Only a restore takes any away.
        people: those with personal data.
        last_move: the folder of its last move, with what the hub held then.
        is_outdated: whether the operator has yet to repeat the changes that a lost registry had.
    """

    name: str
    route: Route
    devices: list[Device] = field(default_factory=list)
    written: set[str] = field(default_factory=set)
    at_hub: set[str] = field(default_factory=set)
    people: list[str] = field(default_factory=list)
    last_move: tuple[Path, set[str]] | None = None
    is_full: bool = False
    is_outdated: bool = False
    was_restored: bool = False

    @property
    def hub(self) -> HubProcess:
        return self.route.hub

    @property
    def good(self) -> list[Device]:
        return [each for each in self.devices if each.state == "admitted"]

    @property
    def writers(self) -> list[Device]:
        return [each for each in self.good if not each.is_reader]


@dataclass(eq=False)
class Device:
    """A device. Its node runs in a task of its own, so that devices can stop in any order.

    Attributes:
        held: the items that it has written or shown.
        may_know: the items that existed when it was revoked.
    """

    customer: Customer
    name: str
    folder: Path
    secret: str
    is_reader: bool
    has_keys: bool
    state: str = "admitted"
    earlier_secret: str = ""
    held: set[str] = field(default_factory=set)
    may_know: set[str] = field(default_factory=set)
    node: Node | None = None

    async def start(self, secret: str = "") -> Node:
        if self.node is None:
            self.folder.mkdir(exist_ok=True)
            self._stopping = asyncio.Event()
            self._task = asyncio.create_task(self._run(secret or self.secret))
            await until(lambda: self.node is not None or (self._task.done() and self._task.result()))
        return self.node

    async def stop(self) -> None:
        if self.node is not None:
            self.node = None
            self._stopping.set()
            await until(self._task.done)
            self._task.result()

    async def look(self) -> set[str]:
        """Return its items, and check that it has lost none and has none that it should not have."""
        now = await items(self.node)
        assert now >= self.held, f"{self.name} has lost {self.held - now}"
        allowed = self.may_know if self.state == "revoked" else self.customer.written
        assert now <= allowed, f"{self.name} must not have {now - allowed}"
        self.held = set(now)
        return now

    async def _run(self, secret: str) -> None:
        async with (Reader if self.is_reader else Node).open(
            self.folder / "journal.db",
            replica_id=self.name,
            cluster=self.customer.name,
            secret=secret,
            peers=[self.customer.route.address],
            settings=SETTINGS,
            keys=self.folder / "keys.db" if self.has_keys else None,
        ) as self.node:
            await self._stopping.wait()
