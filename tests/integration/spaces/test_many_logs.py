"""The list of devices shows unsent writes, however many logs the space or the device has."""

import pytest

from calliope import Journal
from crdts import VersionVector
from replication.spaces import Registry, guard
from tests.integration.spaces.hubs import PATIENCE, add, admitted, device, hub_in, told

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("has_space_the_logs", [True, False])
async def test_a_refused_write_is_listed_until_the_space_has_it(tmp_path, caplog, monkeypatch, has_space_the_logs):
    async def is_ahead():
        async with Registry.open(tmp_path / "hub") as registry:
            return (await registry.devices("acme"))[0].is_ahead

    monkeypatch.setattr(guard, "_LOGS_MAX", 5)
    async with hub_in(tmp_path) as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret, tmp_path / "ana.db") as ana:
            await add(ana, "milk", replicas=2)
    ended = VersionVector({f"ana~{number:08x}": 1 for number in range(20)})
    for path in [tmp_path / "ana.db", *(tmp_path.glob("hub/spaces/*/journal.db") if has_space_the_logs else ())]:
        async with Journal.open(path) as journal:
            await journal.store.install_snapshot(journal.store.vector.merge(ended))

    async with (
        hub_in(tmp_path, space_bytes_max=1) as hub,
        device(hub, "acme", "ana", secret, tmp_path / "ana.db") as ana,
    ):
        await add(ana, "tea")
        await told(caplog, "The writes stay on the device")
    assert await is_ahead()

    async with hub_in(tmp_path) as hub:
        for _ in range(2):  # the first digest of the second visit names no log that the space lacks
            async with device(hub, "acme", "ana", secret, tmp_path / "ana.db") as ana:
                await ana.sync(PATIENCE)
    assert await is_ahead() is False
