import os
import tempfile
import winreg
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from replication import Node
from replication.records import Records
from replication.spaces import Hub, back_up_hub, restore_hub
from replication.transports.proxies import Proxies, Proxy

pytestmark = pytest.mark.anyio


@dataclass
class Item:
    name: str


@asynccontextmanager
async def items_of(node, folder):
    async with Records.open(node, folder / f"{node.replica_id}.index") as records:
        yield await records.collection("items", Item)


@pytest.fixture
def share(monkeypatch):
    monkeypatch.setattr(os.path, "realpath", lambda path, **_: os.path.abspath(path))  # Wine would answer with Z:
    with tempfile.TemporaryDirectory(dir=r"\\127.0.0.1\share") as folder:
        yield Path(folder)


async def test_records_pass_through_a_hub(tmp_path, without_warnings):
    async with Hub.open(tmp_path / "hub", listen="127.0.0.1:0") as hub:
        await hub.registry.add_space("acme")
        for name in ("anna", "ben"):
            options = {"secret": await hub.registry.add_device("acme", name), "mark_file": tmp_path / f"{name}.mark"}
            node = Node.open(tmp_path / f"{name}.db", cluster="acme", replica_id=name, peers=[hub.address], **options)
            async with node, Records.open(node, tmp_path / f"{name}.index") as records:
                items = await records.collection("items", Item)
                await items.insert(Item(name))
                await records.sync(timeout=120)
                found = await items.find(order_by="name")
    assert list(found.values()) == [Item("anna"), Item("ben")]


async def test_a_device_without_a_mark_file_restarts_quietly(tmp_path, without_warnings):
    for start in range(1, 23):
        async with Node.open(tmp_path / "anna.db", replica_id="anna") as node, items_of(node, tmp_path) as items:
            await items.insert(Item("tea"))
            assert len(await items.find()) == start


async def test_a_hub_with_an_open_index_is_restored_from_a_share(tmp_path, share):
    async with Hub.open(tmp_path / "hub") as hub:
        await hub.registry.add_space("acme")
        async with hub.space("acme") as acme, items_of(acme.node, acme.folder) as items:
            tea = await items.insert(Item("tea"))
            (acme.folder / "Łódź.jpg").write_bytes(b"a photo")
            backup = await back_up_hub(hub.registry, share / "backups")
    assert not list(backup.folder.rglob("*-lock"))  # Windows, unlike Wine, refuses to read a locked byte
    async with Hub.open(tmp_path / "new") as hub:
        await restore_hub(hub.registry, backup.folder)
        async with hub.space("acme") as acme, items_of(acme.node, acme.folder) as items:
            assert await items.get(tea) == Item("tea")
            assert (acme.folder / "Łódź.jpg").read_bytes() == b"a photo"


def test_the_proxy_and_its_exceptions_come_from_the_registry(monkeypatch):
    monkeypatch.setenv("NO_PROXY", "other.test")
    path = r"Software\Microsoft\Windows\CurrentVersion\Internet Settings"
    with winreg.CreateKey(winreg.HKEY_CURRENT_USER, path) as key:
        winreg.SetValueEx(key, "ProxyServer", 0, winreg.REG_SZ, "proxy.test:3128")
        winreg.SetValueEx(key, "ProxyOverride", 0, winreg.REG_SZ, "*.acme.test;<local>")
        winreg.SetValueEx(key, "ProxyEnable", 0, winreg.REG_DWORD, 1)
        try:
            found = [Proxies(None, {}).to(host, 443) for host in ("hub.test", "hub.acme.test", "office")]
        finally:
            winreg.SetValueEx(key, "ProxyEnable", 0, winreg.REG_DWORD, 0)
    assert found == [Proxy("proxy.test", 3128), None, None]
