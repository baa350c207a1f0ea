"""`make demo`: run three replicas as three processes, show what they guarantee, and check it.

    python -m examples.demo
    python -m examples.demo --input log.csv --stream-column order --type-column activity --time-column at
    python -m examples.demo --store postgres
    python -m examples.demo --store nats
    python -m examples.demo --ui
    python -m examples.demo --discover

The program ends in less than a minute and leaves nothing behind. It exits with 0 only if the three replicas are equal
at the end and have every acknowledged write. Otherwise it prints the differences and exits with 1. If it cannot start,
it exits with 2.

With `--ui` it serves a page on which you write to the replicas, cut them off and kill them, until you press Ctrl-C.
"""

import argparse
import signal
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from time import perf_counter

import anyio
from anyio.abc import TaskStatus

from calliope import CalliopeError, single_error
from calliope.event_log import EventLogError
from examples.demo.acts import ACTS, Act
from examples.demo.acts.finding import find_one_another
from examples.demo.acts.replaying import check_log
from examples.demo.clerk import Clerk
from examples.demo.cluster import Cluster
from examples.demo.display import CheckFailedError, Display
from examples.demo.page.serving import PORT, serve_page
from examples.demo.remote_replica import CommandFailedError, ReplicaGoneError
from examples.demo.stage import Stage
from examples.demo.stores import Journals, Store, StoreError, check_installed
from examples.event_logs import Log, add_arguments, chosen_log

ORDERS = 150
"""The number of orders in the generated log."""

PLAY: tuple[Act, ...] = (find_one_another, serve_page)
"""What `--ui` does."""

SECONDS_MAX = 240.0
"""If a replica hangs, the demonstration ends after this time."""


FAILURES = (
    *(CheckFailedError, CommandFailedError, ReplicaGoneError, StoreError),
    *(CalliopeError, TimeoutError, OSError),
)
"""Errors that end the demonstration with exit code 1."""


class TerminatedError(Exception):
    """A signal asks the demonstration to end.

    Attributes:
        number: the signal.
    """

    def __init__(self, number: signal.Signals) -> None:
        self.number = number
        super().__init__(f"ended by {number.name}")


async def demonstrate(
    log: Log,
    folder: Path,
    acts: Sequence[Act],
    display: Display,
    store: Store,
    journals: Journals,
    port: int,
    *,
    discovers: bool,
) -> None:
    """Perform the acts. All replica processes have ended when this returns or raises."""
    with single_error():
        async with anyio.create_task_group() as tasks:
            stage = Stage(Cluster(folder, journals, tasks, discovers=discovers), Clerk(), display, log, store, port)
            if sys.platform != "win32":  # its event loop receives no signals
                await tasks.start(_end_when_told)
            with display.following(stage.cluster), anyio.fail_after(None if acts is PLAY else SECONDS_MAX):
                for act in acts:
                    await act(stage)
                    await display.pause()
            tasks.cancel_scope.cancel()


async def _end_when_told(*, task_status: TaskStatus[None] = anyio.TASK_STATUS_IGNORED) -> None:
    with anyio.open_signal_receiver(signal.SIGTERM, signal.SIGHUP) as signals:
        task_status.started()
        async for number in signals:
            raise TerminatedError(number)


def main(arguments: Sequence[str] | None = None, acts: Sequence[Act] = ACTS) -> int:
    parser = argparse.ArgumentParser(
        prog="python -m examples.demo", description="Show what three replicas guarantee, and check it."
    )
    add_arguments(parser)
    parser.add_argument(
        "--store",
        choices=[store.value for store in Store],
        default=Store.SQLITE.value,
        help="the store of the journals (default: %(default)s); postgres and nats start a temporary server",
    )
    parser.add_argument(
        "--ui", type=int, nargs="?", const=PORT, metavar="PORT", help="serve a page to play with the replicas yourself"
    )
    parser.add_argument("--discover", action="store_true", help="let the replicas find each other by multicast")
    options = parser.parse_args(arguments)
    if options.ui is not None:
        acts = PLAY
    store = Store(options.store)
    with ExitStack() as stack:
        try:
            check_installed(store)
        except StoreError as error:
            parser.error(str(error))
        try:
            log = stack.enter_context(chosen_log(options, orders=ORDERS))
            check_log(log)
        except (ValueError, EventLogError) as error:
            parser.error(str(error) if options.input is None else f"{options.input}: {error}")
        return _performed(log, acts, Display(), store, options.ui or 0, discovers=options.discover)


def _performed(log: Log, acts: Sequence[Act], display: Display, store: Store, port: int, *, discovers: bool) -> int:
    """Perform the acts and return the exit code."""
    begun = perf_counter()
    try:
        with tempfile.TemporaryDirectory(prefix="calliope-") as folder, store.journals(Path(folder)) as journals:
            anyio.run(
                partial(demonstrate, log, Path(folder), acts, display, store, journals, port, discovers=discovers)
            )
    except FAILURES as failure:
        display.failed(f"\n{failure}")
        return 1
    except TerminatedError as ended:
        display.failed(f"\n{ended}; all processes have ended")
        return 128 + ended.number
    except KeyboardInterrupt:
        display.failed("\ninterrupted; all processes have ended")
        return 130
    display.act(f"All checks succeeded in {perf_counter() - begun:.0f} seconds.")
    return 0


if __name__ == "__main__":
    if sys.platform == "win32":
        sys.stdout.reconfigure(encoding="utf-8")  # a file would get the code page, which lacks most letters
    sys.exit(main())
