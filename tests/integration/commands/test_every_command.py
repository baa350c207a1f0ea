"""Rules for all commands. A new command fails here until it has a line in `USES` or `SERVICES`."""

import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory

import anyio
import click
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as Server

from calliope import Journal
from calliope.domain import AtLeastOnce, JournalOffsets, Projection
from replication import Node, cli
from replication.commands.application import application
from replication.commands.credentials import access_of
from replication.commands.output import progress
from replication.http_api.server import serving
from replication.spaces import Hub
from replication.spaces.restores import REGISTRY_REMEDY
from tests.integration.commands.invitations import Invited, run_program
from tests.integration.commands.terminal import Ran, run

USES = {
    "archive": "{} --to old.db --older-than 0s",
    "backup": "{} tuesday",
    "check": "{} tests.integration.commands.invitations:Invited",
    "compare": "a.db b.db",
    "copy": "{} copy.db",
    "delete-stream": "{} party --yes",
    "events": "{} party",
    "export": "{}",
    "forget": "17 --journal {} --keys keys.db",
    "homes": "--journal {}",
    "import": "log.jsonl --journal {}",
    "jobs": "{}",
    "lag": "{}",
    "parked": "{}",
    "rebuild": "{} guests",
    "repair": "a.db b.db --save lost.jsonl",
    "restore": "monday {}",
    "retry": "{} 1",
    "skip": "{} 1",
    "streams": "{}",
    "verify": "{}",
    "workflows": "{}",
    "hub add-space": "other --data hub",
    "hub add-device": "acme bob --data hub",
    "hub revoke": "acme ana --data hub",
    "hub token": "acme --data hub",
    "hub secret": "acme ana --data hub",
    "hub limit": "acme 5 --data hub",
    "hub free-files": "acme --data hub",
    "hub backup": "backups --data hub",
    "hub restore": "saved acme --data hub",
    "hub salvage": "far --data salvaged",
    "hub forget": "acme 17 --data personal",
    "hub move-out": "acme leaving --data hub",
    "hub move-in": "moving --anyway --data hub",
    "hub list": "--data hub",
    "hub restored": "acme --data hub",
    "hub delete-space": "acme --data hub --yes",
}
"""Arguments with which each command succeeds; {} is the journal."""

SERVICES = {
    "node": "--journal {} --http 127.0.0.1:0",
    "ui": "{} --http 127.0.0.1:0",
    "hub serve": "",
    "status": "",
    "take-over": "projection:guests --resume --journal {}",
    "wait-until-held": "",
    "remove-member": "",
}
"""Commands that run until a signal, or need one that does."""

WITH_JOURNAL = {name: line for name, line in (USES | SERVICES).items() if "{}" in line}
CREATING = {"import", "node", "restore"}
HEADERS = {
    "events j.db party": "number time type data",
    "streams j.db --all": "events stream",
    "lag j.db": "follower position state",
    "parked j.db": "follower position type stream error",
    "hub list --data hub": "space devices size journal",
    "hub list acme --data hub": "device role state seen",
}
CONTROLS = "\x1b]0;x\x07\x9b"
NOBODY = 65534


def walk(command: click.Command, name: str = "") -> Iterator[tuple[str, click.Command]]:
    yield name, command
    for word, inner in command.commands.items() if isinstance(command, click.Group) else ():
        yield from walk(inner, f"{name} {word}".strip())


COMMANDS = dict(walk(application))


def use(name: str, journal: str | None = None) -> str:
    return f"{name} {(USES | SERVICES)[name].format(journal or ('new.db' if name == 'restore' else 'j.db'))}"


@pytest.fixture(scope="module")
def prepared(tmp_path_factory: pytest.TempPathFactory) -> Path:
    async def add_view_and_keys() -> None:
        async with Journal.open("j.db", keys="keys.db") as journal:
            await journal.forget("nobody")
            projection = Projection("guests", journal, AtLeastOnce([], JournalOffsets(journal)))
            projection.on(Invited)(lambda record, guests: guests.append(record.data.name))
            await projection.catch_up()
        async with Hub.open("personal", keys=True) as hub:
            await hub.registry.add_space("acme")
            async with hub.space("acme"):
                pass
        for name in "ab":
            async with Node.open(f"{name}.db", replica_id=name):
                pass

    with chdir(tmp_path_factory.mktemp("prepared")):
        run_program(Path("j.db"), "Ada", "Grace", refused="Ada")
        anyio.run(add_view_and_keys)
        Path("log.jsonl").write_text(json.dumps({"stream": "s", "type": CONTROLS, "time": "2026-03-02"}))
        for line in ("backup j.db monday", "hub add-space acme --data hub", "hub add-device acme ana --data hub"):
            assert run(line).code == 0
        for line in ("hub add-space far --data far", "hub move-out far moving --data far"):
            assert run(line).code == 0
        Path(run("hub backup backups --data hub").out.strip()).rename("saved")
        return Path.cwd()


@pytest.fixture
def folder(prepared: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    for variable in ("CALLIOPE_JOURNAL", "FORCE_COLOR", "TTY_COMPATIBLE", "TTY_INTERACTIVE"):
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr("logging.basicConfig", lambda **_: None)  # services would log to a stream of this test
    with TemporaryDirectory() as name, chdir(name):  # another user cannot reach pytest's folders
        yield shutil.copytree(prepared, Path(name), dirs_exist_ok=True)


def test_only_the_table_on_a_terminal_hides_calliopes_own_streams(folder):
    table = run("streams j.db", terminals=("out", "err"))
    assert ("party" in table.out, "calliope:" in table.out, "--all" in table.err) == (True, False, True)
    assert "calliope:" in run("streams j.db").out
    for option in ("--all", "--format jsonl", "--prefix calliope:"):
        assert "calliope:" in run(f"streams j.db {option}", terminals=("out",)).out


@pytest.mark.parametrize("line", [*map(use, USES), "export j.db --output out.jsonl"])
def test_other_users_can_read_no_file_that_a_command_creates(folder, line):
    def is_open_to_others(path: Path) -> bool:
        folders = [each for each in path.parents if each.is_relative_to(folder) and each != folder]
        return path.is_file() and all(each.stat().st_mode & 0o005 for each in (path, *folders))

    before = set(folder.rglob("*"))
    Path("j.db").chmod(0o644)
    umask = os.umask(0o022)
    try:
        assert run(line).code == 0
    finally:
        os.umask(umask)
    new = [path for path in set(folder.rglob("*")) - before if not path.name.startswith("j.db-")]
    assert list(filter(is_open_to_others, new)) == []


def test_an_export_keeps_the_mode_of_the_file_that_it_replaces(folder):
    (file := folder / "out.jsonl").touch()
    for mode in (0o600, 0o644):
        file.chmod(mode)
        assert run("export j.db --output out.jsonl").code == 0
        assert file.stat().st_mode & 0o777 == mode


def test_every_command_is_tried_here():
    assert {name for name, command in COMMANDS.items() if not isinstance(command, click.Group)} == {*USES, *SERVICES}
    assert {name for name in COMMANDS if "--journal" in run(f"{name} --help").out} - {""} == set(WITH_JOURNAL)


@pytest.mark.parametrize("name", COMMANDS)
def test_help_is_whole_and_fits_80_columns(name):
    shown = run(f"{name} --help").out
    assert max(map(len, shown.splitlines())) <= 80
    assert not re.search(r"[a-z,]\.\.\.$", shown, re.MULTILINE)
    assert COMMANDS[name].help
    assert [each.name for each in COMMANDS[name].params if isinstance(each, click.Option) and not each.help] == []


@pytest.mark.parametrize("name", USES)
def test_a_terminal_shows_progress_and_a_closing_line(folder, name):
    ran = run(use(name), terminals=("err",))
    shown, _, closing = ran.err.rpartition("\x1b[2K")  # this erases the line of the progress
    assert ran.code == 0, ran.err
    assert re.search(r"\d:\d\d:\d\d", shown)
    assert closing or ran.out
    assert "\x1b" not in ran.out
    if name in ("export", "jobs", "workflows") or use(name) in HEADERS:
        assert re.fullmatch(r"\d+ [a-z ]+\n", closing)


@pytest.mark.parametrize("name", USES)
def test_a_script_gets_nothing_on_standard_error_and_can_name_the_journal_by_option(folder, name):
    line = use(name)
    if "{}" in USES[name] and "--journal" not in line:
        line = re.sub(r"(j|new)\.db", r"-j \g<0>", line)
    ran = run(line)
    assert (ran.code, ran.err) == (0, "")


@pytest.mark.parametrize("name", WITH_JOURNAL)
def test_the_journal_can_come_from_the_environment(folder, monkeypatch, name):
    monkeypatch.setenv("CALLIOPE_JOURNAL", "log.jsonl")
    ran = run(f"{name} {WITH_JOURNAL[name].replace('--journal {}', '').format('')}")
    assert re.search("log.jsonl (is not a journal|exists)", ran.err)


def test_two_different_journals_are_refused(folder):
    assert "Name one journal" in run("delete-stream j.db party -j other.db --yes").err
    assert run("verify sqlite:///j.db").code == 0


@pytest.mark.parametrize(("line", "header"), HEADERS.items())
def test_a_list_has_a_header_only_on_a_terminal(folder, line, header):
    first, *rows = run(line, terminals=("out",)).out.splitlines()
    assert first.split() == header.split()
    assert [row.split() for row in rows] == [row.split() for row in run(line).out.splitlines()]
    assert len([*map(json.loads, run(f"{line} --format jsonl", terminals=("out", "err")).out.splitlines())]) == len(
        rows
    )


@pytest.mark.parametrize("name", sorted(WITH_JOURNAL.keys() - CREATING))
def test_a_mistyped_journal_creates_nothing(folder, name):
    before = sorted(folder.rglob("*"))
    ran = run(use(name, "typo.db"))
    assert ran.code == 2
    assert re.fullmatch(r"calliope: (there is no journal typo.db|typo.db .* does not exist)\n", ran.err)
    assert sorted(folder.rglob("*")) == before


@pytest.mark.parametrize("name", WITH_JOURNAL)
def test_errors_show_no_password_and_no_control_character(folder, name):
    urls = ("postgre://ann:hunter2@h/d", "postgresql:/ann:hunter2@h/d", f"postgresql://ann:hunter2@/d?host={folder}")
    lines = [use(name, journal) for journal in (*urls, f"no/{CONTROLS}", "\udcff.db")]
    for line in (*lines, f"{use(name, 'no/j.db')} --{CONTROLS}", f"streams j.db nats://hunter2@h/{CONTROLS}"):
        ran = run(line, terminals=("out",))
        assert ran.code in (1, 2)
        assert "hunter2" not in ran.out + ran.err
        assert (ran.out + ran.err).replace("\n", "").replace("\t", "").isprintable()


@pytest.mark.parametrize("form", ["csv", "tsv", "jsonl"])
def test_an_export_cannot_control_a_terminal(folder, form):
    assert run(use("import")).code == 0
    shown = run(f"export j.db --format {form}", terminals=("out",)).out
    assert "u001b" in shown
    assert not set("\x1b\x07\x9b") & set(shown)


@pytest.mark.parametrize("name", [*USES, "node", "ui"])
def test_a_user_without_rights_gets_one_line(folder, name):
    is_root = os.geteuid() == 0  # root may read everything
    for path in folder.iterdir():
        path.chmod(0)
    (folder / "log.jsonl").chmod(0o444)
    folder.chmod(0o555)
    if is_root:
        os.seteuid(NOBODY)
    try:
        ran = run(use(name))
    finally:
        if is_root:
            os.seteuid(0)
        for path in (folder, *folder.iterdir()):
            path.chmod(0o700)
    assert ran.code in (1, 2)
    assert re.fullmatch(r"calliope: .*(Permission denied|this user).*\n", ran.err)


@pytest.mark.parametrize("name", [*USES, "node", "ui", "status"])
def test_ctrl_c_ends_a_command_with_one_word(folder, monkeypatch, name):
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(progress, "show", interrupt)
    ran = run(use(name), terminals=("err",))
    assert (ran.code, ran.err) == (130, "interrupted\n")


def test_long_work_shows_a_count(folder):
    Path("long.csv").write_text("stream,type,time\n" + "s,t,2026-03-02\n" * 1_000)
    for line in (
        "import long.csv --dry-run",
        "import long.csv -j long.db",
        "export long.db",
        "export long.db -o x.jsonl",
    ):
        assert re.search("1,000 (rows|events read)", run(line, terminals=("err",)).err)


def test_status_explains_a_token_with_too_few_rights(folder):
    Path("rights").write_text(f"read {'r' * 32}\nread {'p' * 32} shop/\n")
    for letter in "rpw":
        Path(letter).write_text(letter * 32)

    async def ask() -> list[Ran]:
        access = access_of(None, "rights", (), None)
        async with Node.open("memory://", replica_id="a") as node, serving(node, "127.0.0.1:0", access) as url:
            lines = url.replace("//", "//ann:hunter2@"), *(f"{url} --token-file {letter}" for letter in "wpr")
            return [await anyio.to_thread.run_sync(run, f"status {each}") for each in lines]

    missing, wrong, limited, reader = anyio.run(ask)
    assert [ran.code for ran in (missing, wrong, limited, reader)] == [1, 1, 1, 0]
    assert "--token-file" in missing.err
    assert "hunter2" not in missing.err
    assert "--token-file" in wrong.err
    assert "limited to the prefix 'shop/'" in limited.err


def test_status_says_that_another_service_is_not_a_node():
    async def answer(request: web.Request) -> web.Response:
        return web.json_response({"status": "ok"})

    async def ask() -> Ran:
        service = web.Application()
        service.router.add_get("/{path}", answer)
        async with Server(service) as server:
            return await anyio.to_thread.run_sync(run, f"status {server.make_url('')}")

    ran = anyio.run(ask)
    assert (ran.code, "is not a node" in ran.err) == (1, True)


@pytest.mark.parametrize("package", ["click", "rich"])
def test_the_extra_of_the_command_line_is_named(monkeypatch, package):
    monkeypatch.setitem(sys.modules, package, None)
    with pytest.raises(SystemExit, match=re.escape("pip install 'calliope-streams[cli]'")):
        cli.main()


WITHOUT_EXTRAS = """
import json, sys
sys.modules.update(dict.fromkeys(sys.argv[1:]))
from click.testing import CliRunner
from replication.commands.application import application
ran = {line: CliRunner().invoke(application, line.split(), catch_exceptions=False) for line in json.load(sys.stdin)}
print(json.dumps({line: [result.exit_code, result.stderr] for line, result in ran.items()}))
"""
EXTRAS = "attrs cronsim dateutil nats openpyxl psycopg pycrdt pydantic sqlalchemy trio"


def test_with_only_the_extra_cli_a_command_works_or_names_the_extra_that_it_needs(folder):
    shutil.rmtree("hub")  # a copied hub warns of a restore
    for line in ("hub add-space acme --data hub", "hub add-device acme ana --data hub"):
        assert run(line).code == 0
    shutil.rmtree("saved")  # it is the backup of that other hub
    Path(run(use("hub backup")).out.strip()).rename("saved")
    Path("log.xlsx").write_bytes(b"PK\x03\x04")
    Path("log.csv").write_text("stream,type,time\nada,t,2 March 2026 10:00 +0100\n")
    needs = {
        "import log.xlsx -j j.db": "logs",
        "import log.csv -j j.db": "logs",
    }
    for extra in ("postgres", "nats"):
        needs |= {
            use(name, f"{extra}://127.0.0.1:0/shop"): extra for name in WITH_JOURNAL.keys() - {"verify", "forget"}
        }
    last = ("archive", "delete-stream", "hub revoke", "hub move-out", "hub delete-space")  # they take what others need
    left_out = (*last, "forget", "hub forget", "skip")
    working = ["--help", *(use(name) for name in USES if name not in left_out), *map(use, last)]
    done = subprocess.run(
        [sys.executable, "-c", WITHOUT_EXTRAS, *EXTRAS.split()],
        input=json.dumps([*needs, *working]),
        env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    ran = json.loads(done.stdout)
    warned = {use("hub restored"): f"after a restore: {REGISTRY_REMEDY}\n"}
    assert {line: ran[line] for line in working} == {line: [0, warned.get(line, "")] for line in working}
    for line, extra in needs.items():
        assert ran[line][0] in (1, 2), line
        assert f"pip install 'calliope-streams[{extra}]'" in ran[line][1], line
