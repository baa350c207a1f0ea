"""The commands in the manual, as they are printed there. Only the addresses of the servers are replaced."""

import re
import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import anyio
import psycopg
import pytest
from click.testing import CliRunner

from calliope import Journal
from calliope.domain import JournalOffsets
from calliope.personal import Personal
from examples.demo.postgres_server import postgres_programs
from replication import Node
from replication.commands.application import application
from tests.helpers import postgres
from tests.integration.backups.shop import buy, check_continues, contents, fill, mails

DOCS = Path(__file__).parents[3] / "docs"


class Reader:
    """Follows the manual in an empty folder."""

    def __init__(self, new_url):
        self._new_url = new_url
        self._urls = {}

    def url(self, printed):
        if "://" in printed and printed not in self._urls:
            self._urls[printed] = self._new_url("nats" if printed.startswith("nats") else "postgres")
        return self._urls.get(printed, printed)

    def commands(self, page, heading):
        section = re.search(rf"(?ms)^#+ {heading}\n(.*?)(?=^## |\Z)", (DOCS / page).read_text())[1]
        return re.findall(r"(?m)^\$ (.*)$", section)

    def run(self, command):
        """Run a command; return its arguments."""
        if not command.startswith("calliope "):
            subprocess.run(["sh", "-c", command], check=True)
            return []
        arguments = [self.url(word) for word in shlex.split(command)[1:]]
        result = CliRunner().invoke(application, arguments, catch_exceptions=False)
        assert result.exit_code == 0, result.output
        return arguments


@pytest.fixture
def reader(new_url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    return Reader(new_url)


@pytest.mark.parametrize("store", ["SQLite", "PostgreSQL", "NATS"])
def test_the_recipe_for_a_store_restores_the_same_journal(reader, store):
    backup, *restoring = reader.commands("production/backup.md", store)
    _, _, journal, _, _, archive = map(reader.url, shlex.split(backup))
    anyio.run(fill, journal, archive)
    before = anyio.run(contents, journal, archive)
    reader.run(backup)
    assert {path.name: path.stat().st_mode & 0o777 for path in [Path("monday"), *Path("monday").iterdir()]} == {
        "monday": 0o700,
        **dict.fromkeys(("journal.db", "archive.db", "backup.json"), 0o600),
    }
    reader.run("calliope verify monday/journal.db")
    *_, (_, _, journal, _, archive) = map(reader.run, restoring)
    assert anyio.run(contents, journal, archive) == before
    anyio.run(check_continues, journal, archive)


def test_the_recipe_for_a_move_keeps_the_journal_and_its_archive(reader):
    anyio.run(fill, "orders.db", "old.db")
    (command,) = reader.commands("stores/moving-a-journal.md", "Move a journal to another store")
    moved = reader.run(command)[-1]
    assert anyio.run(contents, moved, "old.db") == anyio.run(contents, "orders.db", "old.db")
    anyio.run(check_continues, moved, "old.db")


def test_the_recipe_for_other_positions_sends_no_mail_again(reader):
    anyio.run(fill, "orders.db", "old.db")
    (command,) = reader.commands("stores/moving-a-journal.md", "If positions change")
    refused = CliRunner().invoke(application, [*map(reader.url, shlex.split(command)[1:-1])])
    assert (refused.exit_code, "--renumber" in refused.stderr) == (1, True)
    moved = reader.run(command)[-2]

    async def continued():
        async with Journal.open(moved) as journal:
            assert await journal.streams("calliope:projection:").run_collect() == []  # no skip of a wrong event
            await JournalOffsets(journal).save_offset("mails", await journal.head())
            await buy(journal, "rice")
            return await mails(journal)

    assert anyio.run(continued) == ["rice"]


@dataclass
class Joined:
    person: str
    email: Annotated[str, Personal("person")]


def test_a_restore_undoes_no_erasure_and_the_copy_of_the_keys_is_private(reader):
    async def emails(path, *, join=(), forget=()):
        async with Journal.open(path, keys="keys.db") as journal:
            people = journal.event_stream("people", Joined)
            for name in join:
                await people.persist(Joined(name, f"{name}@example.org"))
            for name in forget:
                await journal.forget(name)
            return [joined.email async for joined in people.query()]

    anyio.run(lambda: emails("orders.db", join=("ada", "bob")))
    reader.run("calliope backup orders.db monday")
    (command,) = reader.commands("production/backup.md", "Keys of personal data")
    reader.run(command)
    assert Path("keys-monday.db").stat().st_mode & 0o777 == 0o600
    anyio.run(lambda: emails("orders.db", forget=("ada",)))
    reader.run("calliope restore monday restored.db")
    assert anyio.run(emails, "restored.db") == ["", "bob@example.org"]


@pytest.mark.anyio
async def test_the_recipe_for_a_node_on_postgres_restores_a_replica_that_catches_up(reader, postgres_url):
    databases = {name: postgres.new_schema() for name in ("shop", "shop2")}
    with psycopg.connect(postgres_url, autocommit=True) as sql:
        for database in databases.values():
            sql.execute(f"CREATE DATABASE {database}")
    urls = {f"postgresql://owner@host/{name}": f"{postgres_url}&dbname={each}" for name, each in databases.items()}
    first, restored = (postgres.url_of_schema(url, "orders") for url in urls.values())
    dump, restore = (
        shlex.split(re.sub(r"postgresql://[^']*", lambda found: urls[found[0]], command))
        for command in reader.commands("production/backup.md", "A node on PostgreSQL")
    )
    programs = postgres_programs() or Path()

    def people(node):
        return node.journal.replicated_event_stream("people", Joined, replica_id=node.replica_id, follows="observed")

    async with Node.open("memory://", replica_id="lisbon", listen="127.0.0.1:0", keys="memory://") as lisbon:
        options = {"replica_id": "berlin", "peers": [lisbon.address], "keys": "keys.db", "local": ["plain"]}
        async with Node.open(first, **options) as berlin:
            await berlin.journal.event_stream("plain", Joined).persist(Joined("eve", "eve@example.org"))
            await people(berlin).persist(Joined("ada", "ada@example.org"))
            await anyio.run_process([programs / dump[0], *dump[1:]])
            await people(berlin).persist(Joined("bob", "bob@example.org"))
            await berlin.journal.forget("ada")
            await berlin.wait_until_held(2, 60)
        await anyio.run_process([programs / restore[0], *restore[1:]])
        async with Node.open(restored, **options) as berlin:
            await people(berlin).persist(Joined("cid", "cid@example.org"))
            for node in (berlin, lisbon):
                with anyio.fail_after(60):
                    emails = sorted([each.email for each in await people(node).live_query().take(3).run_collect()])
                assert emails == ["", "bob@example.org", "cid@example.org"]
            assert await berlin.journal.event_stream("plain", Joined).query().run_first() == Joined(
                "eve", "eve@example.org"
            )
            assert not berlin.forks
