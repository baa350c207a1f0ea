"""`Operator`: runs the commands of "Restore a hub" as the page has them. Only their example values are replaced."""

import re
import shlex
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import anyio
from click.testing import CliRunner

from replication import Node
from replication.commands.hub import hub as hub_command
from replication.spaces import Hub, back_up_hub
from tests.integration.spaces.customers import Visit, add_guests, visits, write
from tests.integration.spaces.hubs import PATIENCE, QUICK, add, admitted, hub_in, items

PAGE = (Path(__file__).parents[3] / "docs/replicas/restoring-a-hub.md").read_text(encoding="utf-8")
BACKUP = "/backups/hub/000042-20270104T020000Z"


def section(heading: str) -> str:
    return re.search(rf"^#+ {heading}\n(.*?)(?=^#|\Z)", PAGE, re.DOTALL | re.MULTILINE)[1]


def commands_in(text: str) -> list[str]:
    return re.findall(r"^ *\$ (.*)$", text, re.MULTILINE)


class Operator:
    """Runs commands on a hub in a temporary folder.

    Attributes:
        values: what replaces each example of the page.
        secrets: those that the devices have.
        ids: those of the spaces before the mishap.
        printed: the output of all commands.
        address: that of the hub that a command has started.
    """

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.secrets: dict[str, str] = {}
        self.ids: dict[str, str] = {}
        self.printed = self.address = ""
        self.values = {
            "/var/lib/hub": str(folder / "hub"),
            "/backups/keys": str(folder / "saved-keys"),
            "/backups/leftovers": str(folder / "leftovers"),
            "/mnt/local/marks": str(folder / "marks"),
            "127.0.0.1:7401": "127.0.0.1:0 --keys",
            "guest-7": "7",
        }
        [export] = commands_in(section("Before you begin"))
        name, _, value = self.filled(export).removeprefix("export ").partition("=")
        self.environment = {name: value}

    def filled(self, command: str) -> str:
        examples = "|".join(rf"{re.escape(example)}\b" for example in self.values)
        return re.sub(rf"(?<!\w)({examples})", lambda found: self.values[found[0]], command)

    async def run(self, command: str, *, exit_code: int = 0) -> str:
        line = self.filled(command)
        if not line.startswith("calliope hub "):
            return (await anyio.run_process(line)).stdout.decode()
        runner = CliRunner(env=self.environment)  # a process for each command would take a second
        result = await anyio.to_thread.run_sync(runner.invoke, hub_command, words := shlex.split(line)[2:])
        said = f"{result.output}{result.exception or ''}"
        assert result.exit_code == exit_code, said
        if words[0] == "add-device":
            self.secrets[words[2]] = result.stdout.strip()
        self.printed += said
        return said

    @asynccontextmanager
    async def following(self, heading: str) -> AsyncIterator[None]:
        """Do the steps of a section from top to bottom. A hub that they start runs during the block."""
        async with AsyncExitStack() as stack:
            for command in commands_in(section(heading)):
                if command.startswith("kill "):
                    await self._stop(command)
                elif command.startswith("calliope hub serve"):
                    await stack.enter_async_context(self._served(command))
                else:
                    await self.run(command)
            yield

    async def _stop(self, command: str) -> None:
        """A process stands in for the damaged hub, because a real one takes a second to start."""
        async with await anyio.open_process(["sleep", str(PATIENCE)]) as process:
            await self.run(command.replace("4711", str(process.pid)))
            assert await process.wait() == -signal.SIGTERM

    @asynccontextmanager
    async def _served(self, command: str) -> AsyncIterator[None]:
        """Parse the command, but serve in this process, with quick settings. A real one would take seconds."""
        words = [*shlex.split(self.filled(command))[3:], "--data", *self.environment.values()]
        options = hub_command.commands["serve"].make_context("serve", words).params
        async with Hub.open(options["data"], listen=options["listen"], keys=options["keys"], settings=QUICK) as hub:
            self.address = hub.address
            yield

    def device(self, space: str, name: str) -> Node:
        options = {"cluster": space, "secret": self.secrets[name], "peers": [self.address], "settings": QUICK}
        return Node.open(self.folder / f"{name}.db", replica_id=name, keys=self.folder / f"{name}.keys", **options)

    async def visit(self, space: str, name: str, item: str) -> set[str]:
        """Connect a device with its journal, add an item, and return all items."""
        async with self.device(space, name) as device:
            await add(device, item)
            await device.sync(PATIENCE)
            return await items(device)

    @asynccontextmanager
    async def hub(self) -> AsyncIterator[Hub]:
        async with hub_in(self.folder, keys=True, marks=self.folder / "marks") as hub:
            self.address = hub.address
            yield hub

    async def prepare(self, at_backup: Callable[[], object] = lambda: None) -> None:
        """Leave a stopped hub. Since its backup it has got writes, a revocation, a space and an erasure.

        `till-1` has not heard of the erasure. `at_backup` is called while the hub is stopped.
        """
        async with self.hub() as hub:
            self.secrets["till-1"], _ = await admitted(hub, "acme", "till-1", "till-2")
            self.ids["acme"] = (await write(hub, "acme", "saved")).name
            await add_guests(hub)
            async with self.device("acme", "till-1") as till:
                await visits(till).persist(Visit("7", "Main Street"))
                await till.sync(PATIENCE)
            backup = await back_up_hub(hub.registry, self.folder / "backups", keys=self.values["/backups/keys"])
            self.values[BACKUP] = str(backup.folder)
        at_backup()
        async with self.hub() as hub:
            await write(hub, "acme", "later on the hub")
            await self.visit("acme", "till-1", "later")
            await hub.registry.revoke("acme", "till-2")
            [self.secrets["till-3"]] = await admitted(hub, "zeta", "till-3")
            await self.visit("zeta", "till-3", "later")
            self.ids["zeta"] = (await write(hub, "zeta", "only on the hub")).name
            await write(hub, "acme", "only on the hub")
            async with hub.space("acme") as acme:
                await acme.node.journal.forget("7")

    def files(self, pattern: str) -> list[Path]:
        """Return the hub's files that match a pattern, in which `{acme}` is the id of that space."""
        found = list((self.folder / "hub").glob(pattern.format(**self.ids)))
        assert found
        return found

    def lose(self, pattern: str) -> None:
        for file in self.files(pattern):
            file.unlink()

    def damage(self, pattern: str) -> None:
        """Overwrite all but the first page."""
        for file in self.files(pattern):
            content = file.read_bytes()
            file.write_bytes(content[:4096].ljust(len(content), b"x"))
