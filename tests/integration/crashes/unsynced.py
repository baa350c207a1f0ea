"""Finds the files and folders that a program has changed but not synced."""

import os
import re
from collections.abc import Iterable
from pathlib import Path

CALLS = "/^(write|pwrite64|sendfile|copy_file_range|fsync|fdatasync|(open|mkdir|link|unlink|rename)(at2?)?|rmdir)$"

DISPENSABLE = ("-shm", "-mark", "-node", "-node-run", "lock")
"""The endings of files that a power failure may take."""


class Disk:
    """Follows system calls, and knows what a power failure could lose."""

    def __init__(self) -> None:
        self.existing: set[Path] = set()
        self.contents: set[Path] = set()
        self.names: set[Path] = set()

    def follow(self, call: str) -> None:
        name = call.partition("(")[0]
        opened = [*map(Path, re.findall(r"\d<([^>]*)>", call))]
        named = [Path(*parts) for parts in re.findall(r'(?:<([^>]*)>, )?"([^"]*)"', call)]
        if name in ("write", "pwrite64", "sendfile", "copy_file_range"):
            self.contents.add(opened[name == "copy_file_range"])
        elif name.endswith("sync"):
            self.contents.discard(opened[0])
            self.names = {path for path in self.names if path.parent != opened[0]}
        elif name.startswith(("unlink", "rmdir")):
            for paths in (self.existing, self.contents, self.names):
                paths.discard(named[0])
        elif name.startswith("rename"):
            old, new = named
            for paths in (self.existing, self.contents, self.names):
                moved = {path for path in paths if path.is_relative_to(old)}
                paths.difference_update(moved)
                paths.update(new / path.relative_to(old) for path in moved)
            self.names.add(new)
        elif (name.startswith(("mkdir", "link")) or "O_CREAT" in call) and named[-1] not in self.existing:
            self.existing.add(named[-1])
            self.names.add(named[-1])


def unsynced_after_steps(calls: Iterable[str], folder: Path) -> dict[str, list[str]]:
    disk, found = Disk(), {}
    for call in calls:
        if step := re.match(r'write\(1<[^>]*>, "done: (.*?)"', call):
            found[step[1]] = sorted(
                f"{kind} of {path.relative_to(folder)}"
                for kind, paths in (("content", disk.contents), ("name", disk.names))
                for path in paths
                if path.is_relative_to(folder) and not path.name.endswith(DISPENSABLE)
            )
            disk.contents, disk.names = set(), set()
        elif str(folder) in call and not re.search(r"\) += -1 E", call):
            disk.follow(call)
    return found


def done(step: str) -> None:
    os.write(1, f"done: {step}".encode())
