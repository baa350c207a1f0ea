"""Nodes of this release and of the last one in one process, so that they can share a virtual time.

The packages `calliope` and `replication` of the last release are imported under other names. Both releases share
`crdts` and the classes of errors, so a story treats their nodes alike.
"""

import re
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

from replication.testing.application.virtual_loop import VirtualLoop
from tests.integration.releases.driver import LAST_RELEASE, checked_out

_IMPORT = re.compile(r"\b(from|import) (calliope|replication)\b(?!\.errors\b)")

_FILE_LAYER = re.compile(r'"(calliope-page-checksums|calliope-impatient)"')
"""SQLite knows these by name, in the whole process. With the same names, all later tests would use the old ones."""


class Release:
    """The parts of a release that start a node."""

    def __init__(self, prefix: str = "") -> None:
        self.prefix = prefix
        self.Node, self.Settings = self.part("replication", "Node"), self.part("replication", "Settings")
        self.Journal = self.part("calliope", "Journal")
        self.MemoryStore = self.part("calliope.stores.memory", "MemoryStore")
        self.copy_of = self.part("replication.testing.application.store", "copy_of")

    def part(self, module: str, name: str) -> Any:
        return getattr(import_module(self.prefix + module), name)


@contextmanager
def last_release(folder: Path) -> Iterator[Release]:
    """Take the last release from the git history, and import it from a folder."""
    checked_out(LAST_RELEASE, folder / "original")
    for package in ("calliope", "replication"):
        for file in (folder / "original" / package).rename(folder / f"last_{package}").rglob("*.py"):
            text = _IMPORT.sub(r"\1 last_\2", file.read_text(encoding="utf-8"))
            text = text.replace('import_module(f"calliope.', 'import_module(f"last_calliope.')
            file.write_text(_FILE_LAYER.sub(r'"last-\1"', text), "utf-8")
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(folder)
        try:
            yield Release("last_")
        finally:
            for name in [name for name in sys.modules if name.startswith(("last_calliope", "last_replication"))]:
                del sys.modules[name]


class DiskLoop(VirtualLoop):
    """A virtual loop whose time stands still while a thread of a SQLite journal works."""

    working = 0

    def watch(self, release: Release, patch: pytest.MonkeyPatch) -> None:
        """Count the calls that wait for the threads of a release."""

        def counted(method):
            async def call(*arguments, **options):
                self.working += 1
                try:
                    return await method(*arguments, **options)
                finally:
                    self.working -= 1

            return call

        commits = release.part("calliope.stores.lanes.commit_lane", "CommitLane")
        reads = release.part("calliope.stores.lanes.read_lane", "ReadLane")
        for lane, name in (commits, "submit"), (commits, "aclose"), (reads, "submit"):
            patch.setattr(lane, name, counted(getattr(lane, name)))

    def begin_turn(self, idle_seconds: float | None) -> None:
        if self.working and idle_seconds != 0:
            # A lane may itself wait for a short timer, so time must not stop altogether.
            until = time.perf_counter() + 0.002
            while not self._ready and time.perf_counter() < until:
                time.sleep(0.0001)
            idle_seconds = 0 if self._ready else min(idle_seconds or 1, 0.0005)
        super().begin_turn(idle_seconds)
