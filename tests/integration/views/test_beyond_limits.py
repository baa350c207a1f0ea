"""A view is rebuilt for each new definition, also after more definitions than its entry remembers."""

import pytest

from calliope.domain import SqlView
from calliope.domain.views.tables import claims
from tests.integration.views.shop import SALE, on_sqlite

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


@on_sqlite
async def test_each_of_many_deployments_gets_its_table_and_replaces_the_one_before(shop, monkeypatch):
    monkeypatch.setattr(claims, "SHAPES_MAX", 2)
    definitions = {version: SALE.replace("note", f"note_{version}") for version in range(1, 5)}
    for version, definition in definitions.items():
        await shop.deploy(definition, version=version)
        assert await shop.sql(f"SELECT n, note_{version} FROM sale ORDER BY n") == [(1, None), (2, None)]

    for version, is_replaced in {1: False, 3: True, 4: False}.items():  # the first definition is forgotten
        async with SqlView(shop.database, definitions[version]) as view:
            assert await view._is_replaced("sales") == is_replaced
