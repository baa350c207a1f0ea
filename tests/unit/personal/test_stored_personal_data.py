"""Personal data that earlier versions stored can be read, and forgotten, with the keys of that time."""

import tarfile

import pytest

from calliope.inspection import remains_of
from calliope.personal.snapshots import DROPPED
from calliope.shared_keys.events import PeopleForgotten
from tests.data.stored.write_erasure_records import WRITTEN_AT
from tests.helpers.samples import STORED, for_each_sample
from tests.unit.personal.people import GRACE, Happened, MessageSent, Registered, opened


@pytest.mark.slow
@pytest.mark.anyio
@for_each_sample("personal-*.tar.gz")
async def test_stored_personal_data_are_read_and_forgotten(sample, tmp_path):
    with tarfile.open(sample) as archive:
        archive.extractall(tmp_path, filter="data")
    async with opened(tmp_path) as journal:
        people = journal.event_stream("people", Happened)
        assert await people.query().run_collect() == [
            Registered("ada", ""),
            Registered("grace", GRACE, "555-0100"),
            MessageSent("ada", "grace", ""),
            MessageSent("grace", "alan", "good morning"),
        ]
        snapshot = await journal.snapshots.load_snapshot("people", dict[str, str])
        assert snapshot is not None
        assert snapshot.state == {"grace": GRACE}
        await journal.forget("grace")
        assert await journal.snapshots.load_snapshot("people", dict[str, str]) is None
        assert (await people.query().run_collect())[-1] == MessageSent("grace", "alan", "")


@pytest.mark.slow
@pytest.mark.anyio
async def test_stored_envelopes_and_notices_are_understood(tmp_path):
    with tarfile.open(STORED / "shared-keys-1.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    async with opened(tmp_path) as journal:
        people = journal.replicated_event_stream("people", Happened, replica_id="b", follows="observed")
        assert await people.query().run_collect() == [Registered("ada", ""), Registered("grace", GRACE)]
        assert await journal.forget("grace") == 1
        assert await people.query(1).run_collect() == [Registered("grace", "")]


@pytest.mark.slow
@pytest.mark.anyio
async def test_stored_confirmations_dropped_snapshots_and_reports_of_workers_are_understood(tmp_path):
    with tarfile.open(STORED / "erasure-records-1.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    async with opened(tmp_path, clock=lambda: WRITTEN_AT) as journal:
        assert not await remains_of(journal, "ada")
        assert str(await remains_of(journal, "grace")) == "view addresses: not erased; replica a: not confirmed"
        notices = [event async for events, _ in journal.shared_keys.stream.pages(0) for event in events]
        assert [len(each.subjects) for each in notices if isinstance(each, PeopleForgotten)] == [1, 1]
        assert [each.type == DROPPED for each in await journal.store.list_snapshots("alan")] == [False, True, False]
        assert [each.sequence_number for each in await journal.snapshots.list_snapshots("alan")] == [3, 1]
        await journal.forget("alan")
        assert (await journal.snapshots.load_snapshot("alan", str)).state == "state 1"
