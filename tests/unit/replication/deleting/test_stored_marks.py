"""The times in progress marks, and the note of a follower's first run, as 0.16.0 has stored them."""

import gzip

import pytest

from calliope.domain.reacting.deleted_causes import Accepted
from replication import Node, Settings
from tests.data.stored.write_mark_times import SAMPLE
from tests.helpers.waiting import until
from tests.unit.replication.deleting.sites import delete
from tests.unit.replication.homes.box_office import receptor


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_stored_times_and_the_note_keep_their_meaning(tmp_path):
    (path := tmp_path / "lisbon.db").write_bytes(gzip.decompress(SAMPLE.read_bytes()))
    async with Node.open(path, replica_id="lisbon", settings=Settings(allow_deletions=True)) as lisbon:
        await lisbon.remove("berlin")
        note = await lisbon.journal.snapshots.load_snapshot("calliope:deleted-causes:process:mails", Accepted)
        assert note.state.head >= note.state.position > 7  # after the sales
        await delete(lisbon, "5")
        await (moved := receptor(lisbon.journal, mails := [], home="lisbon")).take_over(resume=True)
        async with moved.running():
            await until(lambda: "open" in mails)
        assert mails == ["open"]
