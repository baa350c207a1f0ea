"""Cheap stand-ins for `make desktop` and `make windows`, which run only before a release."""

import asyncio
import io
import runpy
import sys
import tomllib
from pathlib import Path, PureWindowsPath
from pkgutil import resolve_name

import anyio
import pytest
import trio
from trio.testing import MockClock

from calliope.flow.clock import LoopClock
from calliope.stores.files import sqlite_uri
from crdts import GCounter
from replication import Node
from replication.cli import use_utf8_when_redirected
from tests.architecture.imports import MODULES, ROOT


class LoopLikeQt(asyncio.SelectorEventLoop):
    def call_at(self, when, *arguments, **named):
        assert (when - self.time()) * 1000 < 2**31
        return super().call_at(when, *arguments, **named)


@pytest.mark.slow
def test_nodes_and_long_pauses_need_only_the_timers_of_qt(tmp_path):
    async def main():
        with anyio.move_on_after(0.001):
            await LoopClock().sleep(365 * 86_400)
        async with (
            Node.open("memory://", replica_id="office", listen="127.0.0.1:0") as office,
            Node.open(tmp_path / "till.db", replica_id="till", peers=[office.address]) as till,
        ):
            await till.replicator.update("sales", GCounter, lambda sales: sales.increment(2))
            await till.sync(timeout=120)
            return await office.replicator.get("sales", GCounter)

    with asyncio.Runner(loop_factory=LoopLikeQt) as runner:
        assert runner.run(main()).value == 2


def test_a_pause_of_several_timers_has_its_full_length():
    time = MockClock(autojump_threshold=0)
    trio.run(LoopClock().sleep, 60 * 86_400, clock=time)
    assert time.current_time() == 60 * 86_400


def files_at(path):
    """Return what PyInstaller copies for an entry of `datas`, which is a file or a folder."""
    return list(path.iterdir()) if path.is_dir() else [path]


@pytest.mark.slow
def test_the_hook_for_pyinstaller_names_each_module_and_each_file():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    (folder,) = resolve_name(project["entry-points"]["pyinstaller40"]["hook-dirs"])()
    hook = runpy.run_path(f"{folder}/hook-crdts.py")
    assert {name for name in MODULES if ".testing" not in name and ".bundling" not in name} <= {*hook["hiddenimports"]}
    files = [file for name in ("calliope", "crdts", "replication") for file in (ROOT / name).rglob("*.*")]
    needed = {(file, file.parent) for file in files if ".py" not in file.name and file.name != "py.typed"}
    bundled = {(file, ROOT / target) for source, target in hook["datas"] for file in files_at(Path(source))}
    assert bundled == needed


@pytest.mark.parametrize("name", ["stdout", "stderr"])
def test_redirected_output_is_utf_8(monkeypatch, name):
    monkeypatch.setattr(sys, name, stream := io.TextIOWrapper(io.BytesIO(), encoding="cp1252"))
    use_utf8_when_redirected()
    print("Łö", end="", file=stream, flush=True)
    assert stream.buffer.getvalue().decode() == "Łö"


@pytest.mark.filterwarnings("ignore:pathlib.PurePath.as_uri:DeprecationWarning")
@pytest.mark.parametrize(("path", "uri"), [(r"\\nas\a\b#", "file:////nas/a/b%23"), (r"C:\a", "file:///C:/a")])
def test_the_uri_of_a_file_has_no_authority(path, uri):
    assert sqlite_uri(PureWindowsPath(path)) == uri
