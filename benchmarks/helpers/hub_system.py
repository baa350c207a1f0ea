"""A hub with default settings and mark files, and its light devices."""

import ssl
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import trustme

from benchmarks.helpers.light_device import DEVICE_ID, LightDevice, prepared_log
from calliope import Journal
from replication.spaces import Registry
from replication.transports.websocket import WebSocketTransport

_STAYING_OPEN = "--idle-seconds", "3600"  # while other servers take their turns


class HubSystem:
    """`calliope hub serve`. Its registry is in the folder `hub`."""

    name = "hub"
    stores_first = True
    has_upkeep = True
    _tls_client: ssl.SSLContext | None = None

    def arguments(self, folder: Path) -> list[str]:
        return ["-m", "replication.cli", "hub", "serve", *_folders(folder), *_STAYING_OPEN]

    async def devices(self, folder: Path, tenants: Sequence[str], writes_max: int) -> list[LightDevice]:
        log, devices = await prepared_log(writes_max), []
        async with Registry.open(folder / "hub") as registry:
            for tenant in tenants:
                await registry.add_space(tenant)
                secret = await registry.add_device(tenant, DEVICE_ID)
                transport = partial(
                    WebSocketTransport, DEVICE_ID, cluster=tenant, secret=secret, tls_client=self._tls_client
                )
                devices.append(LightDevice(transport, log))
        return devices

    async def stored_counts(self, folder: Path, tenants: Sequence[str]) -> list[int]:
        async with Registry.open(folder / "hub") as registry:
            files = {space.name: space.journal for space in await registry.spaces()}
        return [await _stored_count(files[tenant]) for tenant in tenants]


class CountedHubSystem(HubSystem):
    """The same hub, which also counts its syncs, statements and other calls. That makes it slower."""

    def arguments(self, folder: Path) -> list[str]:
        program = Path(__file__).with_name("counted_hub.py")
        return ["-P", str(program), str(self.counts_file(folder)), *super().arguments(folder)[2:]]

    def counts_file(self, folder: Path) -> Path:
        return folder / "counts.json"


class TlsHubSystem(HubSystem):
    """`Hub.open` with `tls_server`. The devices check its certificate."""

    name = "hub with TLS"

    def __init__(self) -> None:
        self._authority, self._tls_client = trustme.CA(), ssl.create_default_context()
        self._authority.configure_trust(self._tls_client)

    def arguments(self, folder: Path) -> list[str]:
        certificate = folder / "hub.pem"
        self._authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(certificate)
        return ["-m", "benchmarks.helpers.tls_hub", *_folders(folder), "--certificate", str(certificate)]


def _folders(folder: Path) -> list[str]:
    return ["--data", str(folder / "hub"), "--marks", str(folder / "marks")]


async def _stored_count(file: Path) -> int:
    async with Journal.open(file) as journal:
        held = journal.store.vector
        return sum(count for log_id, count in held.items() if log_id.startswith(DEVICE_ID))
