"""Views with what the checks of 0.4.0 have stored: builds, tallies, numbers of files, and triggers."""

import json
import re
from pathlib import Path

import pytest

from tests.integration.views.shop import SALE, on_sqlite

pytestmark = [pytest.mark.anyio, pytest.mark.slow, on_sqlite]

TESTS = Path(__file__).parents[2]
BUILDS, TALLY, FILES = (
    json.loads((TESTS / f"data/stored/{name}").read_text())
    for name in ("builds-1.json", "tally-1.json", "table-files-1.json")
)
TABLES = (
    SALE,
    "CREATE TABLE IF NOT EXISTS item (name TEXT)",
    "CREATE TABLE IF NOT EXISTS other (name TEXT)",
    "CREATE VIRTUAL TABLE IF NOT EXISTS words USING fts5 (name)",
)


@pytest.mark.parametrize("sample", [BUILDS, TALLY, FILES])
@pytest.mark.parametrize("shapes", ["shapes", "shapes after a rebuild by 0.3.0"])
async def test_a_rebuild_drops_their_markers(shop, sample, shapes, caplog):
    await shop.deploy(*TABLES)
    await shop.sql(*TALLY["table"], *FILES["witnesses"], f"UPDATE calliope_projection SET shapes = '{sample[shapes]}'")
    await shop.sell("acme", 3)
    async with shop.projection(*TABLES) as projection:
        await projection.catch_up()
        assert await projection.verify() == []
        await projection.rebuild()
    ((stored,),) = await shop.sql("SELECT shapes FROM calliope_projection")
    assert re.findall(r"[@#&]\w+", stored) == ["&handled"]
    assert await shop.sql("SELECT sum(n) FROM sale") == [(6,)]
    assert not caplog.text


async def test_the_query_of_the_upgrade_page_removes_them(shop):
    page = TESTS.parent / "docs/reference/details/older-releases.md"
    (query,) = re.findall(r"\"(SELECT 'DROP [^\"]+)", page.read_text(encoding="utf-8"))
    await shop.deploy(*TABLES)
    await shop.sql(*TALLY["table"], *FILES["witnesses"])
    await shop.sql(*[statement for (statement,) in await shop.sql(query)])
    await shop.deploy(*TABLES)
    assert await shop.sql("SELECT name FROM sqlite_schema WHERE name LIKE 'calliope%'") == [("calliope_projection",)]
