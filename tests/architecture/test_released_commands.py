"""Shell scripts and HTTP clients keep working: commands, options and routes of each release still exist.

`python -m tests.architecture.test_released_commands` prints those of this commit, for the next list; CONTRIBUTING.md
says where that goes.
"""

from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from replication import Node
from replication.commands.application import application
from replication.http_api import server

RELEASES = sorted(Path(__file__).parent.glob("released_commands_*.txt"))


def offered_by(command: click.Command, path: str = "") -> Iterator[str]:
    if isinstance(command, click.Group):
        for name, inner in command.commands.items():
            yield from offered_by(inner, f"{path} {name}".strip())
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            for option in (*parameter.opts, *parameter.secondary_opts):
                yield f"{path or 'calliope'} {option}"
        else:
            yield f"{path} ARGUMENT {parameter.name}"


def offered() -> set[str]:
    routes = server.application(Node.open("memory://", replica_id="berlin")).router.routes()
    named = (f"{route.method} {route.resource.canonical}" for route in routes if route.method != "HEAD")
    return {*offered_by(application), *named}


@pytest.mark.parametrize("release", RELEASES, ids=lambda file: file.stem)
def test_released_options_and_routes_are_still_there(release: Path):
    assert set(release.read_text().splitlines()) - offered() == set()


if __name__ == "__main__":
    print(*sorted(offered()), sep="\n")
