"""The numbered record of erasures: whom it names, which keys it adopts, and keys that are lost."""

import shutil
import tarfile
from pathlib import Path

import pytest

from calliope import Journal, UntypedEvent
from calliope.errors import MissingKeyError
from calliope.inspection import give_up_keys, lost_keys, remains_of
from calliope.personal import KeyFile
from calliope.personal.forgetting import STREAM_ID
from tests.unit.personal.people import ADA, GRACE, Happened, Registered, files_with, opened

pytestmark = pytest.mark.anyio

STORED = Path(__file__).parents[2] / "data" / "stored"

BOTH = [Registered("ada", ADA), Registered("grace", GRACE)]


class CountingCalls:
    """A store with only the methods of `KeyStore`. Its count grows by one for each call that destroys keys."""

    def __init__(self, file: KeyFile) -> None:
        self._file, self._calls = file, 0
        self.keys_of, self.ids_of, self.subjects = file.keys_of, file.ids_of, file.subjects
        self.add, self.find = file.add, file.find

    def destroy(self, key_ids) -> None:
        before = self._file.destroyed_count()
        self._file.destroy(key_ids)
        self._calls += self._file.destroyed_count() > before

    def destroyed_count(self) -> int:
        return self._calls


@pytest.fixture(params=["file", "own"])
def keys(request):
    with KeyFile(":memory:") as file:
        yield file if request.param == "file" else CountingCalls(file)


async def subjects(journal: Journal) -> list[set[str] | None]:
    return [erasure.subjects for erasure in await journal.erasures.after(0)]


async def test_each_erasure_names_the_people_who_had_a_key(keys):
    async with Journal.open("memory://", keys=keys) as journal:
        await journal.event_stream("people", Happened).persist([*BOTH, Registered("17", "alan@example.org")])
        assert await journal.forget("ada", 17, "a.mistake@example.org") == 2
        assert await journal.forget("ada") == 0
        await journal.forget("grace")
        first, second = await journal.erasures.after(0)
        assert (first.number, first.position, first.subjects) == (1, 4, {"ada", "17"})
        assert (second.number, second.position, second.subjects) == (2, 5, {"grace"})
        assert first.id != second.id
        assert await journal.erasures.after(1) == [second]
        assert await journal.forgotten_count() == 2


@pytest.mark.slow
async def test_a_journal_without_its_keys_does_not_say_who_was_forgotten(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(Registered("customer-4711", ADA))
        await journal.delete_stream("people")
        await journal.forget("customer-4711")
        assert "4711" not in str(await journal.event_stream(STREAM_ID, UntypedEvent).query().run_collect())
    assert "keys.db" not in files_with("customer-4711", tmp_path)
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "other.db") as journal:
        assert await subjects(journal) == [None]


async def test_a_second_journal_adopts_the_keys_that_the_first_destroyed_once(keys):
    async with Journal.open("memory://", keys=keys) as shop, Journal.open("memory://", keys=keys) as club:
        for journal in (shop, club):
            await journal.event_stream("people", Happened).persist(BOTH)
        await shop.forget("ada")
        await club.erasures.wait(0)
        assert await club.event_stream("people", Happened).query().run_first() == Registered("ada", "")
        await club.forget("ada", "grace")
        for _ in range(2):
            assert await subjects(club) == [None, {"grace"}]
            assert await subjects(shop) == [{"ada"}, None]


@pytest.mark.slow
async def test_a_restored_journal_adopts_the_keys_that_were_destroyed_since_its_backup(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
    shutil.copy(tmp_path / "shop.db", tmp_path / "backup.db")
    async with opened(tmp_path) as journal:
        await journal.forget("ada")
        [lost] = await journal.erasures.after(0)
    shutil.copy(tmp_path / "backup.db", tmp_path / "shop.db")
    (tmp_path / "shop.db-mark").unlink()
    async with opened(tmp_path, read_only=True) as journal:
        assert await subjects(journal) == []
    async with opened(tmp_path) as journal:
        [adopted] = await journal.erasures.after(0)
        assert (adopted.number, adopted.subjects) == (lost.number, None)
        assert adopted.id != lost.id


@pytest.mark.slow
@pytest.mark.parametrize(("sample", "named"), [("personal-1.tar.gz", None), ("personal-2.tar.gz", {"ada"})])
async def test_stored_erasures_keep_their_numbers(sample, named, tmp_path):
    with tarfile.open(STORED / sample) as archive:
        archive.extractall(tmp_path, filter="data")
    async with opened(tmp_path) as journal:
        assert not await remains_of(journal, "ada")
        await journal.forget("grace")
        assert await subjects(journal) == [named, {"grace"}]


@pytest.mark.slow
async def test_readers_continue_after_a_lost_key_is_given_up(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH[1])
    shutil.copy(tmp_path / "keys.db", tmp_path / "old-keys.db")
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH[0])
        [graces] = await journal.keyring.ids_of(["grace"])
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "old-keys.db") as journal:
        people = journal.event_stream("people", Happened)
        [lost] = await lost_keys(journal)
        with pytest.raises(MissingKeyError, match=lost):
            await people.query().run_collect()
        assert await journal.forget("ada") == 0
        assert (await remains_of(journal, "ada")).lost_keys == 1
        for wrong, reason in ((graces.hex(), "is not lost"), ("0" * 32, "is not lost"), ("ada", "32 hexadecimal")):
            with pytest.raises(ValueError, match=reason):
                await give_up_keys(journal, lost, wrong)
        assert await subjects(journal) == []
        assert [await give_up_keys(journal, lost), await give_up_keys(journal, lost)] == [1, 0]
        assert await people.query().run_collect() == [BOTH[1], Registered("ada", "")]
        assert await subjects(journal) == [None]
        assert not await remains_of(journal, "ada")
    async with opened(tmp_path) as journal:  # the key has turned up
        assert await journal.keyring.ids_of(["ada", "grace"]) == [graces]
