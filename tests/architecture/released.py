"""What the releases have offered, so that tests can check that it is still there.

`released_api.txt` has the lines of `list_api.py`, and `released_commands.txt` those of `list_commands.py`. Below its
heading, each release has only the lines that no earlier one had. Never remove a line: if a function gets a new
argument, the old line keeps the old call working. `record_release.py` adds a release.
"""

from collections.abc import Iterable
from pathlib import Path

API = Path(__file__).with_name("released_api.txt")
COMMANDS = Path(__file__).with_name("released_commands.txt")

_HEADING = "# "


def releases_in(file: Path) -> dict[str, list[str]]:
    """Return the releases of a list, the oldest first, each with the lines that it has added."""
    releases: dict[str, list[str]] = {}
    for line in file.read_text(encoding="utf-8").splitlines():
        if line.startswith(_HEADING):
            added = releases.setdefault(line.removeprefix(_HEADING), [])
        else:
            added.append(line)
    return releases


def lines_in(file: Path) -> list[str]:
    """Return the lines of all releases."""
    return [line for added in releases_in(file).values() for line in added]


def add_release(file: Path, release: str, offered: Iterable[str]) -> None:
    """Append a release with its new lines. The last release can be recorded again; it keeps the lines that it has."""
    *earlier, last = releases_in(file)
    if release in earlier:
        raise ValueError(f"{file.name} already has release {release}, and ends with {last}; nothing was written")
    heading = [] if release == last else [_HEADING + release]
    new = sorted(set(offered).difference(lines_in(file)))
    with file.open("a", encoding="utf-8", newline="\n") as end:
        end.writelines(f"{line}\n" for line in heading + new)
