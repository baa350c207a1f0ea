"""`calliope hub salvage` keeps what is whole, changes nothing in the old folder, and refuses what would lose data."""

import os
import re
import shutil
import tarfile
from pathlib import Path

import anyio
import pytest

from replication.spaces import Hub, SpaceError, back_up_hub
from replication.spaces.backups import salvaging
from tests.helpers.samples import for_each_sample
from tests.integration.spaces.customers import add_guests, addresses, write
from tests.integration.spaces.hubs import admitted, hub_in, items_at
from tests.integration.spaces.page_operator import BACKUP, Operator

pytestmark = [pytest.mark.anyio, pytest.mark.skipif(os.name != "posix", reason="needs a shell")]

SALVAGE = f"calliope hub salvage /var/lib/hub.old --backup {BACKUP} --keys /backups/keys"


async def save(operator: Operator, hub: Hub) -> None:
    backup = await back_up_hub(hub.registry, operator.folder / "backups", keys=operator.values["/backups/keys"])
    operator.values[BACKUP] = str(backup.folder)


async def prepare(operator: Operator) -> None:
    """Leave a stopped hub, with writes, a revocation and an erasure after its backup. `image` is its earlier folder."""
    async with operator.hub() as hub:
        for space in ("acme", "zeta"):
            await admitted(hub, space, "till-2")
            operator.ids[space] = (await write(hub, space, "saved")).name
        await add_guests(hub)
        await save(operator, hub)
    shutil.copytree(operator.folder / "hub", operator.folder / "image")
    async with operator.hub() as hub:
        for space in ("acme", "zeta"):
            await write(hub, space, "later")
        await hub.registry.revoke("acme", "till-2")
        async with hub.space("acme") as acme:
            await acme.node.journal.forget("7")


@pytest.fixture(scope="module")
def prepared(tmp_path_factory) -> Operator:
    anyio.run(prepare, operator := Operator(tmp_path_factory.mktemp("prepared")))
    return operator


@pytest.fixture
def operator(prepared, tmp_path) -> Operator:
    operator = Operator(shutil.copytree(prepared.folder, tmp_path / "copy"))
    [backup] = operator.folder.glob("backups/*")
    operator.ids, operator.values[BACKUP] = prepared.ids, str(backup)
    return operator


async def salvage(operator: Operator) -> str:
    await operator.run("mv /var/lib/hub /var/lib/hub.old")
    before = content_of(operator.folder / "hub.old")
    said = await operator.run(SALVAGE)
    assert content_of(operator.folder / "hub.old") == before
    return said


def content_of(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


async def state_of(operator: Operator) -> tuple[set[str], set[str], str]:
    """Return the items of both spaces and the state of the device. The erased person must be unreadable."""
    async with operator.hub() as hub:
        assert await addresses(hub) == [None, "Side Street"]
        return await items_at(hub, "acme"), await items_at(hub, "zeta"), (await hub.registry.devices("acme"))[0].state


async def test_only_the_damaged_journal_comes_from_the_backup(operator):
    operator.damage("spaces/{acme}/journal.db")
    said = await salvage(operator)
    assert "registry is whole, and was kept" in said
    assert re.findall(r"space (\w+) comes from the backup", said) == ["acme"]
    assert await state_of(operator) == ({"saved"}, {"saved", "later"}, "revoked")


async def test_a_registry_that_lacks_the_last_change_is_not_trusted(operator):
    shutil.copy(operator.folder / "image/registry.db", operator.folder / "hub")
    assert "the registry comes from the backup: repeat" in await salvage(operator)


async def test_an_old_folder_that_is_older_than_the_backup_undoes_nothing(operator):
    async with operator.hub() as hub:
        await save(operator, hub)
    await operator.run(f"rm -r /var/lib/hub && mv {operator.folder}/image /var/lib/hub")
    await salvage(operator)
    assert await state_of(operator) == ({"saved", "later"}, {"saved", "later"}, "revoked")


async def test_damage_that_no_backup_repairs_is_reported(operator):
    operator.damage("spaces/{acme}/journal.db")
    await operator.run("mv /var/lib/hub /var/lib/hub.old")
    said = await operator.run("calliope hub salvage /var/lib/hub.old")
    assert re.findall(r"space (\w+) has a damaged or lost file", said) == ["acme"]


async def test_a_damaged_backup_of_one_space_does_not_hold_up_the_others(operator):
    operator.lose("spaces/{acme}/journal.db")
    await operator.run(f"rm {BACKUP}/spaces/{operator.ids['acme']}/journal.db")
    await operator.run("mv /var/lib/hub /var/lib/hub.old")
    assert "\nacme: " in await operator.run(SALVAGE, exit_code=1)
    async with operator.hub() as hub:
        assert await items_at(hub, "zeta") == {"saved", "later"}


async def test_no_hub_starts_until_an_interrupted_salvage_is_repeated(operator, monkeypatch):
    await operator.run("mv /var/lib/hub /var/lib/hub.old")
    with monkeypatch.context() as patch:
        patch.setattr(salvaging, "_publish", lambda *_: 1 / 0)
        await operator.run(SALVAGE, exit_code=1)
    with pytest.raises(SpaceError, match="is incomplete"):
        await operator.hub().__aenter__()
    await operator.run(SALVAGE)
    assert await state_of(operator) == ({"saved", "later"}, {"saved", "later"}, "revoked")


async def test_mistakes_are_refused_before_anything_changes(operator):
    async def refuses(command: str, reason: str) -> None:
        assert reason in await operator.run(command, exit_code=1)
        assert not (operator.folder / "hub.new").exists()

    elsewhere = SALVAGE.replace("hub.old", "hub") + " --data /var/lib/hub.new"
    async with operator.hub():
        await refuses(elsewhere, "a hub still runs")
    before = content_of(operator.folder / "hub")
    await refuses(elsewhere.replace("--keys /backups/keys", ""), "has backups of keys")
    await refuses(SALVAGE, "has no registry, journal or keys")
    await refuses(SALVAGE.replace("hub.old", "hub"), "must be outside")
    await refuses(SALVAGE.replace("/var/lib/hub.old", f"{operator.folder}/image"), "must be missing or empty")
    assert content_of(operator.folder / "hub") == before
    await refuses("calliope hub add-space other --id ..", "no journal or keys with the id")
    await refuses(f"calliope hub add-space other --id {operator.ids['acme']}", "belongs to the space 'acme'")
    operator.lose("keys/{acme}/keys.db")
    await refuses("calliope hub forget acme 8", "has no file")


async def test_the_same_work_can_be_done_by_hand(operator):
    """The runbooks of operators may copy the files themselves."""
    operator.lose("registry.db*")
    for command in (
        "mv /var/lib/hub /var/lib/hub.old && mkdir -m 700 /var/lib/hub",
        "cp -a /var/lib/hub.old/keys /var/lib/hub.old/last-change /var/lib/hub/",
        f"calliope hub restore {BACKUP} --all --keys /backups/keys",
        "mv /var/lib/hub/spaces /var/lib/hub.old/spaces-from-backup && cp -a /var/lib/hub.old/spaces /var/lib/hub/",
        "calliope hub restored",
        "calliope hub revoke acme till-2",
    ):
        await operator.run(command)
    assert await state_of(operator) == ({"saved", "later"}, {"saved", "later"}, "revoked")


@for_each_sample("hub-backup-1.tar.gz")
async def test_a_stored_backup_replaces_a_damaged_registry(sample, tmp_path):
    with tarfile.open(sample) as archive:
        archive.extractall(tmp_path, filter="data")
    (tmp_path / "hub/registry.db").write_text("damaged")
    [backup] = (tmp_path / "backups").iterdir()
    new = tmp_path / "new"
    await salvaging.salvage_hub(
        tmp_path / "hub", new / "hub", backup=backup, keys=tmp_path / "keys", without_keys=False
    )
    async with hub_in(new, keys=True) as hub:
        assert await addresses(hub) == ["Main Street", "Side Street"]
