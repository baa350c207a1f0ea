"""The site, a claim and the marks of homes, as the first release with homes has stored them."""

import gzip

import pytest

from calliope import Journal
from calliope.domain import HomeError
from replication import Node
from tests.data.stored.write_checksums import SAMPLE as CHECKSUMS
from tests.data.stored.write_homes import SAMPLE
from tests.data.stored.write_marks import SAMPLE as MARKS
from tests.helpers.waiting import until
from tests.unit.replication.homes.box_office import Sold, halls, projection, receptor, texts
from tests.unit.replication.homes.newsletters import check_the_rest, newsletter


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_stored_sample_keeps_its_meaning(tmp_path):
    (path := tmp_path / "lisbon.db").write_bytes(gzip.decompress(SAMPLE.read_bytes()))
    async with Journal.open(path) as journal:
        await journal.event_stream("cache", Sold).persist(Sold(1))
        with pytest.raises(ValueError, match="is plain"):
            await journal.event_stream("order", Sold).persist(Sold(1))
        with pytest.raises(HomeError, match="two journals have decided"):
            await halls(journal, "lisbon").load("hall")
    async with Node.open(path, replica_id="lisbon") as lisbon:
        await lisbon.remove("berlin")  # a copied journal would wait for it
        with pytest.raises(HomeError, match="another journal, of replica 'berlin'"):
            await projection(lisbon.journal, [], home="lisbon").catch_up()


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_stored_marks_keep_their_meaning(tmp_path):
    (path := tmp_path / "lisbon.db").write_bytes(gzip.decompress(MARKS.read_bytes()))
    async with Node.open(path, replica_id="lisbon") as lisbon:
        await lisbon.remove("berlin")
        await projection(lisbon.journal, mails := [], home="lisbon").catch_up()  # from its stored note
        assert mails == ["open"]
        await (moved := texts(lisbon, sent := [])).take_over(resume=True)
        async with moved.running():
            await until(lambda: "open seller" in sent and "open buyer" in sent)
        assert sorted(sent) == ["open buyer", "open seller", "parked buyer"]
        async with receptor(lisbon.journal, late := [], home="lisbon", after="now").running():
            await until(lambda: "open" in late)
        assert late == ["open"]  # the other sales were made before its stored start


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_stored_checksums_and_answers_keep_their_meaning(tmp_path):
    (path := tmp_path / "lisbon.db").write_bytes(gzip.decompress(CHECKSUMS.read_bytes()))
    async with Node.open(path, replica_id="lisbon") as lisbon:
        await lisbon.remove("berlin")
        await check_the_rest(lisbon.journal, "lisbon", "letters")  # from its stored note
        await newsletter(lisbon.journal, "lisbon", print).take_over(resume=True)
        await check_the_rest(lisbon.journal, "lisbon")
