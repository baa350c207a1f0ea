"""A journal, and a view on each kind of database."""

import pytest
from sqlalchemy.ext.asyncio import create_async_engine

from calliope import Journal
from calliope.domain import SqlView
from tests.integration.reaching.batches.parts import LOG, ONCE, SQLITE
from tests.integration.reaching.parts import DRIVERS
from tests.integration.reaching.places import Place


@pytest.fixture
async def journal():
    async with Journal.open("memory://") as opened:
        yield opened


@pytest.fixture(params=[*SQLITE, *DRIVERS])
async def view(request, tmp_path):
    options = {"isolation_level": "AUTOCOMMIT"} if request.param == "autocommit" else {}
    database = engine = create_async_engine(f"sqlite+aiosqlite:///{tmp_path}/view.db", **options)
    if request.param == "path":
        database = tmp_path / "view.db"
    elif request.param in DRIVERS:
        database = Place(request.getfixturevalue("pair")).url(request.param)
    async with SqlView(database, LOG, ONCE) as opened:
        yield opened
    await engine.dispose()
