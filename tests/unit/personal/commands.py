"""Runs `calliope forget` and other commands."""

from anyio.to_thread import run_sync
from click.testing import CliRunner, Result

from replication.commands.application import application


async def run(*arguments: object) -> Result:
    return await run_sync(CliRunner().invoke, application, list(map(str, arguments)))


async def forget(folder, *arguments: str, keys: str = "keys.db") -> Result:
    return await run("forget", "--journal", folder / "shop.db", "--keys", folder / keys, *arguments)
