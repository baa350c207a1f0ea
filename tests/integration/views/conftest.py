import pytest

from calliope import Journal
from tests.integration.domain.view_engines import DRIVERS, engine_for, new_database, with_driver
from tests.integration.views.shop import Shop


@pytest.fixture(params=["sqlite", *DRIVERS])
def database(request, tmp_path):
    if request.param == "sqlite":
        return tmp_path / "view.db"
    return with_driver(request.getfixturevalue("postgres_url"), request.param)


@pytest.fixture
async def shop(database):
    engine = engine_for(database := await new_database(database)) if isinstance(database, str) else None
    async with Journal.open("memory://") as journal:
        shop = Shop(journal, database, engine)
        await shop.sell("acme", 1)
        await shop.sell("globex", 2)
        yield shop
    if engine is not None:
        await engine.dispose()
