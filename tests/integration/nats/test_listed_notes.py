"""Followers list their own notes, and not the snapshots of the application."""

import pytest

from calliope import Journal
from calliope.domain import AtLeastOnce, JournalOffsets, Projection
from calliope.inspection.followers import followers_of
from calliope.stores.nats import subject_lists
from tests.unit.domain.projections.of_numbers import Counted

pytestmark = [pytest.mark.slow, pytest.mark.anyio]


async def test_a_follower_and_its_tools_fetch_no_subjects_of_other_snapshots(url, monkeypatch):
    fetched, subjects_of = [], subject_lists.subjects_of

    async def watched(*arguments):
        subjects = await subjects_of(*arguments)
        fetched.extend(subjects)
        return subjects

    monkeypatch.setattr(subject_lists, "subjects_of", watched)
    async with Journal.open(url) as journal:
        await journal.snapshots.save_snapshot("cart", 1, sequence_number=1)
        reply = await journal.event_stream("order-1", Counted).persist(Counted(1))
        projection = Projection("mails", journal, AtLeastOnce(None, JournalOffsets(journal)), partitions=2)
        projection.on(Counted)(lambda record, _: None)
        async with projection.running():
            await projection.wait_for(reply.position, timeout=60)
            assert [each.name for each in await followers_of(journal)] == ["mails"]
        assert fetched
        assert not any(".cart." in each for each in fetched)

        await journal.store.snapshot_ids(after="", limit=99)
        assert any(".cart." in each for each in fetched)
