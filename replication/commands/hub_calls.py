"""What all `calliope hub` commands share: the option that names the hub, and the way to run their work."""

from collections.abc import Awaitable, Callable

import anyio
import click

from calliope.runtime.background_tasks import single_error
from replication.commands.journals import checked_arguments
from replication.commands.output import progress
from replication.spaces.registry import Registry

folder_option = click.option(
    "--data", required=True, envvar="CALLIOPE_HUB", metavar="FOLDER", help="The folder of the hub. [or CALLIOPE_HUB]"
)


def call_registry[T](
    folder: str, call: Callable[[Registry], Awaitable[T]], *, create: bool = False, doing: str = "waiting for the hub"
) -> T:
    """Call a function with the registry of a hub, and return its result. `doing` is shown meanwhile."""

    async def with_registry() -> T:
        async with Registry.open(folder, create=create) as registry:
            return await call(registry)

    return run_to_end(with_registry, doing)


def run_to_end[R](call: Callable[[], Awaitable[R]], doing: str) -> R:
    """Run a coroutine function, and return its result. `doing` is shown meanwhile."""
    results: list[R] = []

    async def work() -> None:
        results.append(await call())

    async def run() -> R:
        # Ctrl-C cancels the main task even while its thread writes files. A task of a group waits for that thread.
        with single_error():
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(work)
        return results[0]

    progress.show(doing)
    with checked_arguments():
        return anyio.run(run)
