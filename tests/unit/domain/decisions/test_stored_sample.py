"""What decisions have stored in a journal stays readable."""

import gzip
from pathlib import Path

import pytest

from calliope import EventsRemovedError, Journal, Query, UnknownEventTypeError
from calliope.retention.ledger import ledger_of
from calliope.stores.record import decode_plain
from calliope.streams.conditional import listing
from calliope.streams.conditional.notes import NOTES_ID, Notes
from tests.data.stored import write_decisions
from tests.data.stored.write_decisions import Booked


@pytest.mark.slow
@pytest.mark.anyio
async def test_the_sample_has_its_bases_its_note_and_its_kinds_of_tags(tmp_path):
    path, sample = tmp_path / "j.db", Path(write_decisions.__file__).with_name("decisions-1.db.gz")
    path.write_bytes(gzip.decompress(sample.read_bytes()))
    async with Journal.open(path) as journal:
        key, _ = decode_plain((await journal.store.load_snapshot(NOTES_ID, through=0)).payload)
        assert await Notes(journal.reader).load({"booked": key}) == {"booked": (await journal.head(), 0)}
        with pytest.raises(UnknownEventTypeError, match="subclass"):
            await journal.read(Query(tags="seat:7", types=Booked))
        with pytest.raises(EventsRemovedError):
            await journal.read(Query(tags="seat:1", types=Booked))
        seen = await journal.read(Query(tags="seat:8", types=Booked))
        await journal.event_stream("hall", Booked).persist(Booked(8), unless=seen.changed)


@pytest.mark.anyio
async def test_the_second_sample_describes_its_removed_events(tmp_path):
    path, sample = tmp_path / "j.db", Path(write_decisions.__file__).with_name("decisions-2.db.gz")
    path.write_bytes(gzip.decompress(sample.read_bytes()))
    async with Journal.open(path) as journal:
        booked, at_the_door = (await ledger_of(journal.store)).gaps
        assert at_the_door.bases == ("sample.booked",)
        assert [booked.may_have_kinds_of([tag]) for tag in ("seat:8", "hall:8")] == [True, False]


@pytest.mark.anyio
async def test_the_third_sample_has_a_listing_of_its_types(tmp_path, monkeypatch):
    path, sample = tmp_path / "j.db", Path(write_decisions.__file__).with_name("decisions-3.db.gz")
    path.write_bytes(gzip.decompress(sample.read_bytes()))
    monkeypatch.delattr(listing, "lineages_of")  # so that no event can supply them
    async with Journal.open(path) as journal:
        found = await listing.Listing(journal.reader).between(0, await journal.head())
        assert ("BookedAtTheDoor", ("sample.booked",)) in found
