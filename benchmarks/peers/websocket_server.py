"""What the sync servers of `benchmarks.hubs` share. It does not import Calliope, which would add to their memory."""

import argparse
import asyncio
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path

from aiohttp import web

Serve = Callable[[web.WebSocketResponse, Path], Awaitable[None]]
"""Serves the device of a tenant, with that tenant's file, until the connection ends."""


def main(serve: Serve) -> None:
    """Serve each tenant at `/TENANT`, until SIGTERM."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--data", type=Path, required=True)
    parser.add_argument("--listen", required=True)
    options = parser.parse_args()
    asyncio.run(_listen(serve, options.data, options.listen))


async def _listen(serve: Serve, folder: Path, address: str) -> None:
    sockets: set[web.WebSocketResponse] = set()

    async def accept(request: web.Request) -> web.WebSocketResponse:
        await (socket := web.WebSocketResponse()).prepare(request)
        sockets.add(socket)
        try:
            await serve(socket, folder / f"{request.match_info['tenant']}.db")
        except ConnectionError:
            pass  # the device has gone
        finally:
            sockets.remove(socket)
        return socket

    async def disconnect(_: web.Application) -> None:
        await asyncio.gather(*(socket.close() for socket in sockets))

    application = web.Application()
    application.router.add_get(r"/{tenant:[\w-]+}", accept)
    application.on_shutdown.append(disconnect)
    await (runner := web.AppRunner(application, access_log=None)).setup()
    host, _, port = address.rpartition(":")
    await web.TCPSite(runner, host, int(port), backlog=1024).start()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, (stop := asyncio.Event()).set)
    print(f"the server listens at {host}:{runner.addresses[0][1]}", flush=True)
    await stop.wait()
    await runner.cleanup()
