"""An operator moves and replaces a home with the commands of the manual, as they are written there."""

import re
import signal
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import aiohttp
import anyio
import pytest

from calliope import Journal
from replication import Node
from replication.commands.credentials import access_of
from replication.http_api.server import serving
from tests.helpers.waiting import until
from tests.integration.commands.machines import Machine, Service
from tests.integration.commands.shells import ROOT, Shell
from tests.unit.replication.homes.box_office import projection, saga, sell

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]

SECRET, TOKEN, WRITER = "s" * 32, "t" * 32, "w" * 32


def commands_in(start: str, end: str) -> list[str]:
    page = (ROOT / "docs/replicas/homes.md").read_text(encoding="utf-8")
    return re.findall(r"\$ calliope (.+)", page[page.index(start) : page.index(end)])


class Sites:
    """Berlin, Lisbon and Oslo. Lisbon has mailed one sale, and another one is open."""

    def __init__(self, folder: Path, has_keys: bool) -> None:
        self.has_keys = has_keys
        self.shell, self.mails = Shell(folder), []
        self.nodes, self.addresses, self.stacks = {}, {}, {}

    async def start(self, name: str, stack: AsyncExitStack) -> None:
        folder, own = self.shell.folder, await stack.enter_async_context(AsyncExitStack())
        peers = [node.address for node in self.nodes.values()]
        options = {"peers": peers, "secret": SECRET, "keys": folder / f"{name}-keys.db" if self.has_keys else None}
        node = Node.open(folder / f"first-{name}.db", replica_id=name, listen="127.0.0.1:0", **options)
        self.nodes[name], self.stacks[name] = await own.enter_async_context(node), own
        access = access_of(str(folder / "token"), str(folder / "rights"), (), None)
        self.addresses[f"{name}:7400"] = await own.enter_async_context(serving(node, "127.0.0.1:0", access))
        self.addresses[f"{name}:7401"] = node.address

    def arguments(self, line: str) -> list[str]:
        words = [self.addresses.get(word, word) for word in line.split()]
        return words + ["--token-file", "token"] * ("--node" in words and "--token-file" not in words)

    async def run(self, line: str):
        return await anyio.to_thread.run_sync(self.shell.run, *self.arguments(line))

    async def succeed(self, line: str) -> str:
        ran = await self.run(line)
        assert (ran.returncode, ran.stderr) == (0, "")
        return ran.stdout

    async def lose_lisbon(self) -> None:
        await self.nodes["lisbon"].wait_until_held("all", 60)
        await self.stacks["lisbon"].aclose()

    async def mail(self, journal: Journal, home: str) -> list[str]:
        await projection(journal, self.mails, home=home).catch_up()
        return self.mails


@asynccontextmanager
async def sites_in(folder: Path, *, has_keys: bool = False):
    sites = Sites(folder, has_keys)
    for name, text in {"secret": SECRET, "token": TOKEN, "rights": f"write {WRITER}", "writer": WRITER}.items():
        sites.shell.write(name, text)
    async with AsyncExitStack() as stack:
        for name in ("berlin", "oslo", "lisbon"):
            await sites.start(name, stack)
        await sell(sites.nodes["berlin"], "mailed")
        await sites.nodes["lisbon"].sync()
        await sites.nodes["berlin"].wait_until_held(3, 60)
        assert await sites.mail(sites.nodes["lisbon"].journal, "lisbon") == ["mailed"]
        await sell(sites.nodes["lisbon"], "open")
        yield sites


async def test_move_a_home(tmp_path):
    async with sites_in(tmp_path, has_keys=True) as sites:
        *lines, give_up = commands_in("## Move a home", "## Replace a lost")
        await sites.mail(sites.nodes["lisbon"].journal, "oslo")  # the restart
        held, homes, taken = [await sites.succeed(line) for line in lines]
        assert held == "all members hold what lisbon holds\n"
        assert homes.split()[:3] == ["projection:mails", "lisbon", "elsewhere"]
        assert taken == "projection:mails resumes at oslo when it runs there\n"
        assert await sites.mail(sites.nodes["oslo"].journal, "oslo") == ["mailed", "open"]
        assert "no longer wait" in await sites.succeed(give_up.replace("lisbon.db", "first-lisbon.db"))


async def test_replace_a_lost_home_at_another_site(tmp_path):
    async with sites_in(tmp_path) as sites:
        await sites.lose_lisbon()
        for line in commands_in("**At another site", "## If two sites"):
            await sites.succeed(line)
        assert await sites.mail(sites.nodes["oslo"].journal, "oslo") == ["mailed", "open"]
        assert [each.state for each in await sites.nodes["berlin"].members()].count("removed") == 1


async def test_replace_a_lost_home_at_the_same_site(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    node, take_over = commands_in("**At the same site", "**At another site")
    machine = Machine(tmp_path)
    async with sites_in(tmp_path) as sites:
        await sites.lose_lisbon()
        try:  # only the port differs from the manual
            process = machine.begin(*sites.arguments(node), "--http", "127.0.0.1:0")
            service = await anyio.to_thread.run_sync(Service, process)
            monkeypatch.setattr("replication.commands.node_api.HTTP_ADDRESS", service.url)
            with anyio.fail_after(120):
                while (ran := await sites.run(take_over)).returncode:
                    assert "must wait for its home" in ran.stderr
            assert (await anyio.to_thread.run_sync(service.end, signal.SIGTERM))[0] == 0
        finally:
            machine.end()
        peers = [sites.addresses["berlin:7401"]]
        async with Node.open(tmp_path / "lisbon.db", replica_id="lisbon", peers=peers, secret=SECRET) as lisbon:
            assert await sites.mail(lisbon.journal, "lisbon") == ["mailed", "open"]


async def test_a_journal_serves_in_place_of_the_api(tmp_path):
    async with sites_in(tmp_path) as sites:
        await sites.lose_lisbon()
        await sites.succeed("take-over projection:mails --no-resume --journal first-oslo.db")
        assert (await sites.succeed("homes --journal first-oslo.db")).split()[1:3] == ["oslo", "here"]
        assert await sites.mail(sites.nodes["oslo"].journal, "oslo") == ["mailed", "mailed", "open"]


async def test_a_saga_needs_no_choice(tmp_path):
    async with sites_in(tmp_path) as sites:
        async with saga(sites.nodes["lisbon"].journal, sent := [], home="lisbon").running():
            await until(lambda: len(sent) == 2)
        await sites.lose_lisbon()
        taken = await sites.succeed("take-over process:mails --node oslo:7400")
        assert taken == "process:mails goes on without resuming at oslo when it runs there\n"


async def test_mistakes_and_missing_rights_change_nothing(tmp_path):
    async with sites_in(tmp_path) as sites:
        await sites.nodes["lisbon"].wait_until_held("all", 60)
        await sites.stacks["berlin"].aclose()
        await sell(sites.nodes["oslo"], "unheld")
        for line, code, text in [
            ("take-over projection:mails", 2, "--no-resume if they are lost"),
            ("take-over mails --resume", 1, "this cluster has projection:mails"),
            ("take-over projection:mails --resume --journal first-oslo.db", 2, "either --node or --journal"),
            ("take-over projection:mails --resume --token-file writer", 1, "403"),
            ("remove-member lisbon --yes --token-file writer", 1, "403"),
            ("remove-member lisbon", 1, "Aborted"),
            ("remove-member paris --yes", 1, "there is no member 'paris'"),
            ("remove-member oslo --yes", 1, "this replica itself"),
            ("wait-until-held --timeout 0.2", 1, "504"),
        ]:
            ran = await sites.run(f"{line} --node oslo:7400")
            assert (ran.returncode, text in ran.stderr) == (code, True), ran.stderr
        url, headers = f"{sites.addresses['oslo:7400']}/take-over", {"Authorization": f"Bearer {TOKEN}"}
        async with aiohttp.request("POST", url, headers=headers, json={"follower": "projection:mails"}) as response:
            assert (response.status, "resume" in await response.text()) == (400, True)
        assert (await sites.succeed("homes --node oslo:7400")).split()[1] == "lisbon"
        assert "removed" not in [each.state for each in await sites.nodes["oslo"].members()]
