"""`calliope hub`: serves many spaces on one port, and manages their devices."""

import signal
import sys
from collections.abc import Awaitable, Callable
from typing import TypeVar

import anyio
import click
import msgspec

from replication.commands.journals import checked_arguments
from replication.commands.node import LOG_LEVELS, SECONDS_MAX, compression_option
from replication.commands.output import Listing, echo, format_option, log_to_terminal, note, progress
from replication.commands.signals import received
from replication.core.settings import Settings
from replication.spaces.hub import IDLE_SECONDS, SPACE_BYTES_MAX, Hub
from replication.spaces.open_spaces import OPEN_MAX
from replication.spaces.registry import Registry, checked_name
from replication.spaces.tables import Device, SpaceSummary

T = TypeVar("T")

_MIB = 2**20

_folder_option = click.option(
    "--data", required=True, envvar="CALLIOPE_HUB", metavar="FOLDER", help="The folder of the hub. [or CALLIOPE_HUB]"
)


@click.group("hub")
def hub() -> None:
    """Serve many spaces on one port, and manage their devices.

    A space is a cluster with its own journal. A device joins it with a secret of its own, and gets nothing of other
    spaces. All commands work while the hub runs, and return when it has applied their change.
    """


@hub.command("serve")
@_folder_option
@click.option(
    "--listen", default="127.0.0.1:7401", show_default=True, metavar="HOST:PORT", help="For devices and for HTTP."
)
@click.option(
    "--open-max",
    type=click.IntRange(1),
    metavar="COUNT",
    help=f"How many spaces can be open. By default {OPEN_MAX}, or fewer if file descriptors are scarce.",
)
@click.option(
    "--idle-seconds",
    type=click.IntRange(1, SECONDS_MAX),
    default=int(IDLE_SECONDS),
    show_default=True,
    metavar="SECONDS",
    help="Close a space that is unused for this long.",
)
@click.option(
    "--space-mib-max",
    type=click.IntRange(1),
    default=SPACE_BYTES_MAX // _MIB,
    show_default=True,
    metavar="MIB",
    help="A space of this size takes no writes.",
)
@click.option("--keys", is_flag=True, help="Keep keys for the personal data of each space, in FOLDER/keys.")
@click.option("--marks", metavar="FOLDER", help="Lets the spaces keep their logs over reboots. Never restore it.")
@click.option("--allow-changes", is_flag=True, help="Let the web page retry parked events, and start jobs.")
@compression_option
@click.option("--log-level", type=click.Choice(LOG_LEVELS), default="warning", show_default=True, help="What to log.")
def serve(
    data: str,
    listen: str,
    open_max: int | None,
    idle_seconds: int,
    space_mib_max: int,
    marks: str | None,
    log_level: str,
    *,
    keys: bool,
    allow_changes: bool,
    no_compression: bool = False,
) -> None:
    """Run the hub, until SIGTERM or Ctrl-C.

    The HTTP API of a space is at /spaces/NAME/, and its web page at /spaces/NAME/ui. The port has no TLS: put a proxy
    in front of it.
    """
    with checked_arguments():
        opened = Hub.open(
            data,
            listen=listen,
            open_max=open_max,
            idle_seconds=idle_seconds,
            space_bytes_max=space_mib_max * _MIB,
            keys=keys,
            marks=marks,
            allow_changes=allow_changes,
            settings=Settings(compress=not no_compression),
        )
    log_to_terminal(log_level.upper())
    progress.show("starting the hub")
    if anyio.run(_serve, opened) == signal.SIGINT:
        raise KeyboardInterrupt
    note("the hub has stopped")


async def _serve(opened: Hub) -> signal.Signals:
    with received(signal.SIGTERM, signal.SIGINT) as signals:
        async with opened:
            echo(f"the hub listens at {opened.address}")
            sys.stdout.flush()
            progress.hide()
            return await signals.receive()


@hub.command("add-space")
@_folder_option
@click.argument("space")
def add_space(data: str, space: str) -> None:
    """Add a space."""
    with checked_arguments():
        checked_name("space", space)  # before the folder is created
    _call(data, lambda registry: registry.add_space(space), create=True)
    note(f"space {space} added")


@hub.command("add-device")
@_folder_option
@click.argument("space")
@click.argument("device")
@click.option("--reader", is_flag=True, help="The device may only read.")
def add_device(data: str, space: str, device: str, *, reader: bool) -> None:
    """Admit DEVICE to SPACE, and print its secret.

    The device uses SPACE as the name of its cluster, and DEVICE as its replica id.
    """
    echo(_call(data, lambda registry: registry.add_device(space, device, reader=reader)))
    note(f"device {device} added to {space}; give it this secret")


@hub.command("revoke")
@_folder_option
@click.argument("space")
@click.argument("device")
def revoke(data: str, space: str, device: str) -> None:
    """Disconnect DEVICE, and refuse it for ever."""
    _call(data, lambda registry: registry.revoke(space, device))
    note(f"device {device} of {space} revoked")


@hub.command("restored")
@_folder_option
@click.argument("space", required=False)
def restored(data: str, space: str | None) -> None:
    """Tell the hub that SPACE, or every space, was restored.

    The hub notices restored files by itself, but not a disk image. Each writing device may then bring back, once,
    removals and the writes of removed devices.
    """
    _call(data, lambda registry: registry.note_restore(space))
    note("the devices may now bring back what the hub has lost")


@hub.command("token")
@_folder_option
@click.argument("space")
def token(data: str, space: str) -> None:
    """Print a new token for the HTTP API and the web page of SPACE. The earlier token ends."""
    echo(_call(data, lambda registry: registry.new_token(space)))
    note(f"this is now the only valid token of {space}")


@hub.command("list")
@_folder_option
@click.argument("space", required=False)
@format_option
def show(data: str, space: str | None, form: str) -> None:
    """List the spaces, or the devices of SPACE."""
    if space is None:
        headers = ("space", "devices", "size", "journal")
        Listing("space", headers, _space_cells, _as_json, form).show(_call(data, Registry.spaces))
    else:
        devices = _call(data, lambda registry: registry.devices(space))
        Listing("device", ("device", "role", "state"), _device_cells, _as_json, form).show(devices)


def _space_cells(space: SpaceSummary) -> list[str]:
    return [space.name, f"devices: {space.device_count}", f"{space.size_bytes:,} bytes", str(space.journal)]


def _device_cells(device: Device) -> list[str]:
    return [device.name, "reader" if device.is_reader else "writer", device.state]


def _as_json(item: object) -> bytes:
    return msgspec.json.encode(item, enc_hook=str)


@hub.command("delete-space")
@_folder_option
@click.argument("space")
@click.confirmation_option(prompt="Delete the space and all its data for ever?")
def delete_space(data: str, space: str) -> None:
    """Delete SPACE with its files and secrets. Its name cannot be used again."""
    _call(data, lambda registry: registry.delete_space(space))
    note(f"space {space} deleted")


def _call(folder: str, call: Callable[[Registry], Awaitable[T]], *, create: bool = False) -> T:
    async def run() -> T:
        async with Registry.open(folder, create=create) as registry:
            return await call(registry)

    progress.show("waiting for the hub")
    with checked_arguments():
        return anyio.run(run)
