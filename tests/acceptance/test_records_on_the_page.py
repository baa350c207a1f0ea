"""Records on the web page, in a real browser."""

import anyio
import pytest

from calliope import Journal
from crdts import GCounter
from replication.http_api.server import Tokens, serving, serving_journal
from tests.acceptance.browser import expect, opened_page
from tests.unit.replication.records.devices import Inspection, alone

pytestmark = pytest.mark.soak  # it needs a browser, which cannot be installed without root


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_reader_gets_from_the_overview_to_the_fields_of_a_record(tmp_path):
    def look(url: str) -> None:
        with opened_page(f"{url}/ui", 60) as page:
            page.get_by_role("link", name="1 record", exact=True).click()
            page.get_by_role("link", name="things", exact=True).click()
            expect(page.get_by_role("cell", name="<b>Mill</b>")).to_be_visible()
            page.get_by_role("link", name=mill).click()
            expect(page.locator("dt:text-is('notes') + dd")).to_have_text('a "loose" valve')
            expect(page.locator("dt:text-is('site') + dd")).to_have_text("<b>Mill</b>")
            expect(page.locator("main b")).to_have_count(0)

    async with alone(tmp_path) as device:
        mill = await device.things.insert(Inspection("<b>Mill</b>", notes='a "loose" valve'))
    async with (
        Journal.open(tmp_path / "journal.db", read_only=True) as journal,
        serving_journal(journal, "127.0.0.1:0", Tokens(admit_all=True)) as url,
    ):
        await anyio.to_thread.run_sync(look, url)


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_records_do_not_crowd_out_the_keys_of_a_replica(tmp_path):
    def look(url: str) -> None:
        with opened_page(f"{url}/ui#/replicas", 60) as page:
            expect(page.get_by_role("link", name="visits")).to_be_visible()
            expect(page.locator("main")).not_to_contain_text("calliope:record:")

    async with alone(tmp_path) as device, serving(device.node, "127.0.0.1:0", Tokens(admit_all=True)) as url:
        await device.things.insert([Inspection(f"Mill {number}") for number in range(60)])
        await device.node.replicator.update("visits", GCounter, lambda visits: visits.increment())
        await anyio.to_thread.run_sync(look, url)


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_reader_finds_a_record_by_its_id_and_its_words_are_whole(tmp_path):
    word, wanted = "Wasseraufbereitungsanlage", "z/ä #1&2"

    def look(url: str) -> None:
        with opened_page(f"{url}/ui#/collection?name=things", 60, viewport={"width": 900, "height": 700}) as page:
            expect(page.get_by_role("link", name="More records")).to_be_visible()
            page.get_by_label("Id begins with").fill(f"{wanted} ")
            page.get_by_role("button", name="Search").click()
            expect(page.locator("tbody a")).to_have_text([wanted])
            assert page.get_by_text(word).evaluate_all("all => all.map(one => one.getClientRects().length)") == [1] * 3

    async with alone(tmp_path) as device, serving(device.node, "127.0.0.1:0", Tokens(admit_all=True)) as url:
        await device.things.insert([Inspection("Mill")] * 60)
        await device.things.insert(Inspection(word, status=word, notes=word, visits=1), id=wanted)
        await anyio.to_thread.run_sync(look, url)
