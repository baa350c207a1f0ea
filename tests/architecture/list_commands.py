"""Lists the commands of this commit with their options and arguments, and the routes of its HTTP API."""

from collections.abc import Iterator

import click

from replication import Node
from replication.commands.application import application
from replication.http_api import server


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
