"""Decides which worker serves an application, and lets another take over.

The workers of one machine and one user share a private folder. The worker that locks the folder opens the application
and serves it on a socket there. The operating system releases the lock however that worker ends, and the others keep
trying to get it. If a cleaner of temporary files removes a socket, the worker closes the application, and the election
begins again.
"""

import asyncio
import logging
import os
import socket
import stat
import tempfile
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from hashlib import sha256
from pathlib import Path

import anyio
from aiohttp import web

from calliope import JournalBusyError
from calliope.runtime.background_tasks import OwnedTasks
from calliope.runtime.forks import keep_from_children
from calliope.runtime.threads import run_in_thread
from replication.asgi.connecting import BACKLOG, POLLING_SECONDS, as_sent_by_client
from replication.asgi.sockets import accept_all, served_here
from replication.http_api.server import ENDING_SECONDS
from replication.restarts.node_lock import try_lock

Opened = Callable[[], AbstractAsyncContextManager[web.Application]]
"""Opens what an application needs, and yields the application."""

BUSY_SECONDS = 20.0
"""How long the elected worker waits for a journal that another node holds. The lease of a killed node ends earlier."""

_log = logging.getLogger("replication.asgi")


def private_socket(name: str) -> Path:
    """Return the path of the socket for a name, in a folder that only this user can enter.

    Raises:
        OSError: the system has no Unix sockets, or the folder exists and is not private.
    """
    if not hasattr(os, "geteuid"):
        raise OSError("workers share an application through a Unix socket, which this system lacks")
    digest = sha256(os.fsencode(name)).hexdigest()[:16]  # the path of a socket has at most about 100 bytes
    folder = Path(tempfile.gettempdir(), f"calliope-{os.geteuid()}-{digest}")
    _make_private(folder)
    return folder / "socket"


def _make_private(folder: Path) -> None:
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    status = folder.lstat()
    is_ours = status.st_uid == os.geteuid()  # type: ignore[attr-defined, unused-ignore]
    if not stat.S_ISDIR(status.st_mode) or not is_ours or status.st_mode & 0o077:
        raise PermissionError(f"{folder} must be a folder that only this user can enter; remove it, or set TMPDIR")


async def serve_when_elected(path: Path, opened: Opened, has_ended: anyio.Event) -> None:
    """Wait for the lock, and then serve the application at a socket, until an event is set.

    Raises:
        JournalBusyError: a node that does not belong to these workers holds the journal.
        Exception: what the application raises when it opens, runs or closes.
    """
    while not has_ended.is_set():
        _make_private(path.parent)
        # Locking the folder itself also keeps systemd-tmpfiles from cleaning it.
        folder = os.open(path.parent, os.O_RDONLY)
        try:
            # The lock of a removed folder still counts: its holder has to close the application first.
            while not try_lock(folder):
                if await _is_set_soon(has_ended):
                    return
            if _identity(path.parent) == _identity(folder):
                await _serve_while_reachable(path, opened, has_ended)
        finally:
            os.close(folder)


async def _serve_while_reachable(path: Path, opened: Opened, has_ended: anyio.Event) -> None:
    async with AsyncExitStack() as stack:
        application = await _entered(stack, opened, has_ended)
        if application is None:
            return
        await stack.enter_async_context(_serving(application, path))
        sockets = {each: _identity(each) for each in (path, *path.parent.iterdir())}
        _log.info("process %d serves the shared application", os.getpid())
        while not await _is_set_soon(has_ended):
            if any(identity is None or _identity(each) != identity for each, identity in sockets.items()):
                _log.warning("a socket in %s was removed, so the shared application is opened again", path.parent)
                return


def _identity(file: Path | int) -> tuple[int, int] | None:
    try:
        status = os.stat(file)
    except FileNotFoundError:
        return None
    return status.st_dev, status.st_ino


async def _is_set_soon(event: anyio.Event) -> bool:
    with anyio.move_on_after(POLLING_SECONDS):
        await event.wait()
    return event.is_set()


async def _entered(stack: AsyncExitStack, opened: Opened, has_ended: anyio.Event) -> web.Application | None:
    deadline = anyio.current_time() + BUSY_SECONDS
    while True:
        try:
            return await stack.enter_async_context(opened())
        except JournalBusyError as error:
            if anyio.current_time() >= deadline:
                error.add_note(
                    "Only the workers of one machine, with one user and one TMPDIR, can share a node. "
                    "Give each machine a journal and a replica id of its own, and connect them as peers."
                )
                raise
        if await _is_set_soon(has_ended):
            return None


@asynccontextmanager
async def _serving(application: web.Application, path: Path) -> AsyncIterator[None]:
    application.middlewares.insert(0, as_sent_by_client)
    runner = web.AppRunner(
        application, handle_signals=False, handler_cancellation=True, shutdown_timeout=ENDING_SECONDS, access_log=None
    )
    try:
        await runner.setup()
        assert runner.server is not None
        async with _listening(path, runner.server):
            yield
    finally:
        with anyio.CancelScope(shield=True):
            await runner.cleanup()


@asynccontextmanager
async def _listening(path: Path, server: web.Server) -> AsyncIterator[None]:
    await run_in_thread(lambda: path.unlink(missing_ok=True))  # the socket of the worker that served before
    with socket.socket(socket.AF_UNIX) as listener, served_here(path, server):  # type: ignore[attr-defined, unused-ignore]
        keep_from_children(listener.fileno())
        listener.bind(os.fspath(path))
        listener.listen(BACKLOG)
        async with OwnedTasks() as tasks:
            tasks.start_soon(accept_all, listener, lambda connection: tasks.start_soon(_serve, server, connection))
            yield


async def _serve(server: web.Server, connection: socket.socket) -> None:
    with suppress(OSError):  # one failed connection must not end the application
        await asyncio.get_running_loop().connect_accepted_socket(server, connection)
