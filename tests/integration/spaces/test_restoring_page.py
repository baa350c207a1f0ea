"""An operator follows each procedure of "Restore a hub" from top to bottom."""

import re
import shutil
import sys
from contextlib import nullcontext

import anyio
import pytest

from calliope import StorageError
from replication.spaces import SpaceError, SpaceUnavailableError
from tests.integration.spaces.customers import Visit, addresses, visits, write
from tests.integration.spaces.hubs import PATIENCE, items_at
from tests.integration.spaces.page_operator import PAGE, Operator, commands_in, section

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.skipif(sys.platform == "win32", reason="needs a shell")]

ONE_SPACE, SALVAGE, WHOLE_HUB = "Restore one space", "Salvage a damaged hub", "Restore the whole hub"
OTHER_MEANS, OPEN_FILE = "After a restore by other means", "A file was deleted while the hub runs"
JOURNAL, KEY_STORE, REGISTRY, UNKNOWN = "A journal", "A key store", "The registry", "A space that the registry lacks"

ON_DEVICE = {"saved", "later on the hub", "later", "new"}
EVERYTHING = ON_DEVICE | {"only on the hub"}


@pytest.fixture
def operator(tmp_path) -> Operator:
    return Operator(tmp_path)


async def check_acme(operator: Operator, expected: set[str]) -> None:
    """The running hub has these items, has revoked `till-2`, and tells `till-1` of the erasure."""
    assert await operator.visit("acme", "till-1", "new") == expected
    assert re.search(r"till-2.*revoked", await operator.run("calliope hub list acme"))
    async with operator.device("acme", "till-1") as till:
        await check_erased(till)


async def check_erased(till) -> None:
    with anyio.fail_after(PATIENCE):
        while [each.address async for each in visits(till).query()] != [None]:  # noqa: ASYNC110 - nothing signals it
            await anyio.sleep(0.01)


async def check_keys(operator: Operator) -> None:
    """The stopped hub can read all people but the erased one."""
    async with operator.hub() as hub:
        assert await addresses(hub) == [None, "Side Street"]


def test_each_command_belongs_to_a_procedure_that_is_tested_here():
    headings = ONE_SPACE, SALVAGE, WHOLE_HUB, OTHER_MEANS, OPEN_FILE, JOURNAL, KEY_STORE, REGISTRY, UNKNOWN
    assert sorted(commands_in(PAGE)) == sorted(commands_in("".join(map(section, ("Before you begin", *headings)))))
    for heading in set(headings) - {OPEN_FILE}:
        numbers = re.findall(r"^(\d+)\. ", section(heading), re.MULTILINE)
        assert list(map(int, numbers)) == list(range(1, len(commands_in(section(heading))) + 1))


async def test_one_space_is_restored_while_the_hub_runs(operator, caplog):
    await operator.prepare()
    operator.lose("spaces/{acme}/journal.db")
    async with operator.hub() as hub, operator.following(ONE_SPACE):
        assert "forget again" in caplog.text
        assert await items_at(hub, "acme") == {"saved"}
        assert await addresses(hub) == [None, "Side Street"]
        await check_acme(operator, ON_DEVICE)
    assert "different events" not in caplog.text

    shown = set(re.findall(r"^[├└]── ([\w.-]+)", section("The folder of a hub"), re.MULTILINE))
    left_out = re.compile(r".*\.lock|.*-wal|.*-shm|last-change\.\d+|incoming")
    assert {path.name for path in operator.files("*") if not left_out.fullmatch(path.name)} == shown


async def test_a_hub_whose_registry_and_keys_are_damaged_keeps_its_later_writes(operator, caplog):
    await operator.prepare()
    operator.damage("registry.db")
    operator.damage("keys/{acme}/keys.db")
    operator.values["ID"] = operator.ids["zeta"]
    async with operator.following(SALVAGE):
        assert f"--id {operator.ids['zeta']}" in operator.printed
        assert "forget again" in caplog.text
        await check_acme(operator, EVERYTHING)
        assert await operator.visit("zeta", "till-3", "new") == {"later", "only on the hub", "new"}
    await check_keys(operator)


async def test_a_hub_whose_disk_is_lost_gets_everything_back_that_its_devices_have(operator, caplog):
    await operator.prepare()
    shutil.rmtree(operator.folder / "hub")
    async with operator.following(WHOLE_HUB):
        await check_acme(operator, ON_DEVICE)
        assert await operator.visit("zeta", "till-3", "new") == {"later", "new"}
    await check_keys(operator)
    assert "different events" not in caplog.text


@pytest.mark.parametrize("is_running", [False, True], ids=["stopped", "running"])
async def test_an_erasure_is_repeated_in_a_space_that_the_backup_lacks(operator, is_running):
    await operator.prepare()
    async with operator.hub(), operator.device("zeta", "till-3") as till:
        await visits(till).persist(Visit("9", "High Street"))
        await till.sync(PATIENCE)
    shutil.rmtree(operator.folder / "hub")
    for command in commands_in(section(WHOLE_HUB))[:3]:
        await operator.run(command)
    async with operator.hub() if is_running else nullcontext():
        await operator.run("calliope hub forget zeta 9")
    async with operator.hub(), operator.device("zeta", "till-3") as till:
        await check_erased(till)


async def test_a_hub_whose_disk_image_was_put_back_replicates_again(operator, caplog):
    folder, names = operator.folder, ("hub", "marks")
    await operator.prepare(lambda: [shutil.copytree(folder / name, folder / "image" / name) for name in names])
    for name in names:
        shutil.rmtree(folder / name)
        (folder / "image" / name).rename(folder / name)
    async with operator.following(OTHER_MEANS):
        assert not list((folder / "marks").iterdir())
        await check_acme(operator, ON_DEVICE)
        assert await operator.visit("zeta", "till-3", "new") == {"later", "new"}
    await check_keys(operator)
    assert "different events" not in caplog.text


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows the deleted files of a process")
async def test_a_journal_that_was_deleted_while_it_was_open_is_saved(operator):
    saved = operator.folder
    await operator.prepare()
    async with operator.hub() as hub:
        journal = await write(hub, "acme", "last") / "journal.db"
        operator.lose("spaces/{acme}/journal.db")
        operator.lose("spaces/{acme}/journal.db-wal")
        with pytest.raises(StorageError, match="Do not stop the process yet") as raised:
            await write(hub, "acme", "refused")
        links = re.search(r"/proc/\d+/fd", str(raised.value))[0]
        for name in ("journal.db", "journal.db-wal"):
            await operator.run(
                f"find {links} -lname '{journal.parent}/{name} (deleted)' -exec cp {{}} {saved}/{name} ';'"
            )
    await operator.run(f"mv {saved}/journal.db* {journal.parent}")
    async with operator.following(OPEN_FILE), operator.hub():
        await check_acme(operator, EVERYTHING | {"last"})


@pytest.mark.parametrize(
    ("heading", "lost", "expected"),
    [(JOURNAL, "spaces/{acme}/journal.db", ON_DEVICE), (KEY_STORE, "keys/{acme}/keys.db", EVERYTHING)],
    ids=["journal", "keys"],
)
async def test_an_empty_file_lets_a_space_without_a_backup_serve_again(operator, heading, lost, expected):
    await operator.prepare()
    operator.lose(lost)
    operator.values["ID"] = operator.ids["acme"]
    async with operator.hub() as hub:
        with pytest.raises(SpaceUnavailableError, match="has failed"):
            await items_at(hub, "acme")
    async with operator.following(heading), nullcontext() if heading == JOURNAL else operator.hub():
        await check_acme(operator, expected)


async def test_a_hub_without_a_registry_or_backup_keeps_its_journals_and_keys(operator):
    await operator.prepare()
    operator.lose("registry.db*")
    with pytest.raises(SpaceError, match=r"missing or empty.*calliope hub salvage"):
        await operator.hub().__aenter__()
    operator.values["ID"] = operator.ids["acme"]
    async with operator.following(REGISTRY):
        assert await operator.visit("acme", "till-1", "new") == EVERYTHING
    await check_keys(operator)

    operator.values["ID"] = operator.ids["zeta"]  # the operator has overlooked it
    async with operator.hub(), operator.following(UNKNOWN):
        assert await operator.visit("zeta", "till-3", "new") == {"later", "only on the hub", "new"}
        assert {folder.name for folder in operator.files("keys/*")} == set(operator.ids.values())
