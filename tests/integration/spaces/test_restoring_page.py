"""An operator follows "Restore a hub". The commands are read from that page; only its example values are replaced."""

import re
import shlex
import shutil
import sys
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
import pytest
from anyio.abc import Process
from anyio.streams.buffered import BufferedByteReceiveStream
from click.testing import CliRunner

from replication import Node
from replication.commands.hub import hub as hub_command
from replication.spaces import Hub, SpaceError, SpaceUnavailableError, back_up_hub
from tests.integration.spaces.customers import add_guests, addresses, write
from tests.integration.spaces.hubs import PATIENCE, QUICK, add, admitted, hub_in, items, items_at

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.skipif(sys.platform == "win32", reason="needs a shell")]

PAGE = (Path(__file__).parents[3] / "docs/replicas/restoring-a-hub.md").read_text(encoding="utf-8")
WHOLE_HUB = "Restore the whole hub"
UNKNOWN_SPACE = "A space that the registry lacks"


def section(heading: str) -> str:
    return re.search(rf"^#+ {heading}\n(.*?)(?=^#|\Z)", PAGE, re.DOTALL | re.MULTILINE)[1]


def commands_in(text: str) -> list[str]:
    return re.findall(r"^ *\$ (.*)$", text, re.MULTILINE)


def steps_of(heading: str) -> dict[int, str]:
    """Return the text of each step by its number."""
    steps = re.findall(r"^(\d+)\. (.*?)(?=^\S|\Z)", section(heading), re.DOTALL | re.MULTILINE)
    return {int(number): text for number, text in steps}


class Operator:
    """Runs the commands of the page on a hub in a temporary folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.secrets: dict[str, str] = {}
        self.values = {
            "/var/lib/hub": str(folder / "hub"),
            "/backups/keys": str(folder / "saved-keys"),
            "/backups/leftovers": str(folder / "leftovers"),
            "/mnt/local/marks": str(folder / "marks"),
            "127.0.0.1:7401": "127.0.0.1:0",
        }
        [export] = commands_in(section("The folder of a hub"))
        name, _, value = self.filled(export).removeprefix("export ").partition("=")
        self.environment = {name: value}

    def filled(self, command: str) -> str:
        examples = "|".join(map(re.escape, self.values))
        return re.sub(examples, lambda found: self.values[found[0]], command)

    async def run(self, command: str) -> str:
        line = self.filled(command)
        if not line.startswith("calliope hub "):
            return (await anyio.run_process(line)).stdout.decode()
        runner = CliRunner(env=self.environment)  # a process for each command would take a second
        result = await anyio.to_thread.run_sync(runner.invoke, hub_command, shlex.split(line)[2:])
        assert result.exit_code == 0, result.output
        return result.output

    async def follow(self, heading: str, numbers: Collection[int], *, keys: bool = True) -> dict[int, str]:
        """Do some steps of a section, and return what each has printed."""
        printed = {}
        for number in numbers:
            text = steps_of(heading)[number]
            [command] = commands_in(text)
            if keys and (option := re.search(r"If the hub has encryption keys, add `(.*?)`", text)):
                command += f" {option[1]}"
            printed[number] = await self.run(command)
        return printed

    @asynccontextmanager
    async def started_hub(self, *options: str) -> AsyncIterator[tuple[Process, str]]:
        """Do the last step, and yield the process of the hub and its address."""
        [command] = commands_in(steps_of(WHOLE_HUB)[14])
        program, *arguments = shlex.split(self.filled(command))
        line = [Path(sys.executable).with_name(program), *arguments, *options]
        async with await anyio.open_process(line, env=self.environment, stderr=None) as process:
            try:
                with anyio.fail_after(PATIENCE):
                    said = await BufferedByteReceiveStream(process.stdout).receive_until(b"\n", 1000)
                yield process, said.decode().split()[-1]
            finally:
                if process.returncode is None:
                    process.terminate()

    async def visit(self, address: str, space: str, name: str, item: str) -> set[str]:
        """Connect a device with its journal, add an item, and return all items."""
        options = {"cluster": space, "secret": self.secrets[name], "peers": [address], "settings": QUICK}
        async with Node.open(self.folder / f"{name}.db", replica_id=name, **options) as device:
            await add(device, item)
            await device.sync(PATIENCE)
            return await items(device)

    async def prepare(self, *, keys: bool = True) -> None:
        """Leave a stopped hub. Since its backup it has got writes, a revocation, a space and, with keys, an erasure."""
        async with hub_in(self.folder, keys=keys, marks=self.folder / "marks") as hub:
            self.secrets["till-1"], _ = await admitted(hub, "acme", "till-1", "till-2")
            self.values["ID"] = (await write(hub, "acme", "saved")).name
            if keys:
                await add_guests(hub)
            saved_keys = self.values["/backups/keys"] if keys else None
            backup = await back_up_hub(hub.registry, self.folder / "backups", keys=saved_keys)
            self.values["/backups/hub/000042-20270104T020000Z"] = str(backup.folder)

            await self.visit(hub.address, "acme", "till-1", "later")
            await hub.registry.revoke("acme", "till-2")
            [self.secrets["till-3"]] = await admitted(hub, "zeta", "till-3")
            await self.visit(hub.address, "zeta", "till-3", "later")
            self.values["OLD"] = (await write(hub, "zeta", "only on the hub")).name
            if keys:
                async with hub.space("acme") as acme:
                    await acme.node.journal.forget("7")

    def hub(self) -> Hub:
        return hub_in(self.folder, keys=True)

    def lose(self, pattern: str) -> None:
        lost = list((self.folder / "hub").glob(self.filled(pattern)))
        assert lost
        for file in lost:
            file.unlink()

    def note_secret(self, printed: str) -> None:
        [self.secrets["till-3"]] = re.findall(r"\b[0-9a-f]{64}\b", printed)

    async def give_zeta_its_folders(self, steps: Collection[int]) -> None:
        listed = (await self.follow(UNKNOWN_SPACE, [1]))[1]
        self.values["ID"] = re.search(r"zeta.*/spaces/(\w+)/journal\.db", listed)[1]
        await self.follow(UNKNOWN_SPACE, steps)


@pytest.fixture
def operator(tmp_path) -> Operator:
    return Operator(tmp_path)


async def states_in(hub: Hub, space: str) -> dict[str, str]:
    return {device.name: device.state for device in await hub.registry.devices(space)}


def test_each_step_has_one_command():
    counts = {"Restore one space": 2, WHOLE_HUB: 14, "After a restore by other means": 2, UNKNOWN_SPACE: 3}
    counts["A journal"] = 2
    for heading, count in counts.items():
        steps = steps_of(heading)
        assert list(steps) == list(range(1, count + 1))
        assert all(len(commands_in(text)) == 1 for text in steps.values())
    # The others are `export` and the one that creates a key store. A further command needs a test here.
    assert len(commands_in(PAGE)) == sum(counts.values()) + 2


async def test_the_tree_shows_what_the_folder_has(operator):
    await operator.prepare()
    await operator.follow("Restore one space", [1])
    shown = set(re.findall(r"^[├└]── ([\w.-]+)", section("The folder of a hub"), re.MULTILINE))
    left_out = re.compile(r".*\.lock|.*-wal|.*-shm|last-change\.\d+|incoming")
    assert {path.name for path in (operator.folder / "hub").iterdir() if not left_out.fullmatch(path.name)} == shown


async def test_one_space_is_restored_while_the_hub_runs(operator):
    await operator.prepare()
    operator.lose("spaces/ID/journal.db")
    async with operator.hub() as hub:
        await operator.follow("Restore one space", [1])
        assert await items_at(hub, "acme") == {"saved"}
        await operator.visit(hub.address, "acme", "till-1", "new")
        assert await items_at(hub, "acme") == {"saved", "later", "new"}
        assert await addresses(hub) == [None, "Side Street"]
        assert re.search(r"till-2.*revoked", (await operator.follow("Restore one space", [2]))[2])


async def test_a_hub_whose_disk_is_lost_gets_everything_back_that_its_devices_have(operator):
    await operator.prepare(keys=False)
    shutil.rmtree(operator.folder / "hub")
    assert "skip this step and steps 4, 5 and 7 to 10" in steps_of(WHOLE_HUB)[2]
    printed = await operator.follow(WHOLE_HUB, [3, 6, 11, 12, 13], keys=False)
    operator.note_secret(printed[13])
    async with operator.started_hub() as (_, address):
        await operator.visit(address, "acme", "till-1", "new")
        await operator.visit(address, "zeta", "till-3", "new")
    async with hub_in(operator.folder) as hub:
        assert await items_at(hub, "acme") == {"saved", "later", "new"}
        assert await items_at(hub, "zeta") == {"later", "new"}
        assert await states_in(hub, "acme") == {"till-1": "admitted", "till-2": "revoked"}


async def test_a_hub_whose_registry_is_lost_keeps_its_later_writes_and_erasures(operator):
    await operator.prepare()
    async with operator.started_hub("--keys") as (process, _):
        operator.lose("registry.db*")
        operator.values["4711"] = str(process.pid)
        await operator.follow(WHOLE_HUB, [1])
        with anyio.fail_after(PATIENCE):
            await process.wait()
    with pytest.raises(SpaceError, match="missing or empty"):
        await operator.hub().__aenter__()
    printed = await operator.follow(WHOLE_HUB, [2, 3, 4, 5, 6, 7, 8, 9, 11, 12, 13])
    operator.note_secret(printed[13])
    await operator.give_zeta_its_folders([2, 3])
    async with operator.hub() as hub:
        assert await items_at(hub, "acme") == {"saved", "later"}  # before any device has connected
        assert await addresses(hub) == [None, "Side Street"]
        assert await operator.visit(hub.address, "zeta", "till-3", "new") == {"later", "only on the hub", "new"}
        assert await states_in(hub, "acme") == {"till-1": "admitted", "till-2": "revoked"}


async def test_a_hub_whose_journals_are_lost_finds_the_revocations_in_its_old_registry(operator, caplog):
    await operator.prepare()
    shutil.rmtree(operator.folder / "hub/spaces")
    printed = await operator.follow(WHOLE_HUB, [2, 3, 4, 5, 6, 10, 11])
    assert re.search(r"till-2.*revoked", printed[10])
    assert "forget again" in caplog.text
    async with operator.hub() as hub:
        assert await operator.visit(hub.address, "acme", "till-1", "new") == {"saved", "later", "new"}
        assert await addresses(hub) == [None, "Side Street"]


async def test_a_later_space_keeps_its_key_store_although_its_journal_is_lost(operator):
    await operator.prepare()
    shutil.rmtree(operator.folder / "hub/spaces")
    printed = await operator.follow(WHOLE_HUB, [2, 3, 4, 5, 6, 11, 12, 13])
    operator.note_secret(printed[13])
    await operator.give_zeta_its_folders([3])
    async with operator.hub() as hub:
        assert await operator.visit(hub.address, "zeta", "till-3", "new") == {"later", "new"}
        served = {space.journal.parent.name for space in await hub.registry.spaces()}
    assert {folder.name for folder in (operator.folder / "hub/keys").iterdir()} == served  # erasures reach only these


async def test_a_hub_whose_disk_image_was_put_back_replicates_again(operator):
    await operator.prepare()
    marks, image = operator.folder / "marks", operator.folder / "image"
    for name in ("hub", "marks"):
        shutil.copytree(operator.folder / name, image / name)
    async with hub_in(operator.folder, keys=True, marks=marks) as hub:
        await write(hub, "acme", "after the image")
        await operator.visit(hub.address, "acme", "till-1", "on the till")
    for name in ("hub", "marks"):
        shutil.rmtree(operator.folder / name)
        (image / name).rename(operator.folder / name)
    await operator.follow("After a restore by other means", [1, 2])
    assert not list(marks.iterdir())
    async with hub_in(operator.folder, keys=True, marks=marks) as hub:
        await write(hub, "acme", "after the restore")
        await operator.visit(hub.address, "acme", "till-1", "new")
        assert await items_at(hub, "acme") >= {"after the image", "on the till", "after the restore", "new"}


@pytest.mark.parametrize(
    ("heading", "lost"), [("A journal", "spaces/ID/journal.db"), ("A key store", "keys/ID/keys.db")]
)
async def test_an_empty_file_lets_a_space_without_a_backup_serve_again(operator, heading, lost):
    await operator.prepare()
    operator.lose(lost)
    async with operator.hub() as hub:
        with pytest.raises(SpaceUnavailableError, match="has failed"):
            await items_at(hub, "acme")
    (operator.folder / "leftovers").mkdir()
    for command in commands_in(section(heading)):
        await operator.run(command)
    async with operator.hub() as hub:
        await operator.visit(hub.address, "acme", "till-1", "new")
        assert await items_at(hub, "acme") == {"saved", "later", "new"}
