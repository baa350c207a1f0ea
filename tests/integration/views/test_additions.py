"""What an operator has added to the tables of a view outlasts a new version, or the log names it."""

import logging
from random import Random

import pytest

from calliope.domain import ProjectionError
from tests.integration.views.shop import NARROWER, SALE, WIDER, on_postgres, on_sqlite

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


async def indexes(shop):
    listed = "pg_indexes AS each (s, t, name)" if shop.engine else "sqlite_schema"
    return [name for (name,) in await shop.sql(f"SELECT name FROM {listed} WHERE name LIKE 'by%' ORDER BY 1")]


async def test_an_index_stays_unless_its_column_is_removed(shop, caplog):
    caplog.set_level(logging.INFO, "calliope")
    await shop.deploy()
    await shop.sql(
        "CREATE INDEX \"by :n\" ON sale (n DESC, lower(tenant)) WHERE tenant LIKE 'a%'",
        'CREATE INDEX by_note ON sale ("note")',
        "CREATE INDEX by_text ON sale (lower(note))",
    )
    await shop.deploy(NARROWER, version=2)
    assert await indexes(shop) == ["by :n"]
    assert "by_note" in caplog.text
    assert "by_text" in caplog.text
    assert {record.levelname for record in caplog.records} == {"INFO"}


async def test_what_the_definitions_have_is_not_reported(shop, caplog):
    rules, index = "n INTEGER UNIQUE CHECK (n > 0)", "CREATE UNIQUE INDEX IF NOT EXISTS by_tenant ON sale (tenant)"
    await shop.deploy(SALE.replace("n INTEGER", rules), index)
    await shop.deploy(WIDER.replace("n INTEGER", rules), index, version=2)
    assert await indexes(shop) == ["by_tenant"]
    assert not caplog.messages


async def test_triggers_and_constraints_are_named_with_their_sql(shop, caplog):
    await shop.sql(SALE.replace("note TEXT", "note TEXT, CONSTRAINT positive CHECK (n > 0)"))
    await shop.deploy()
    body = "EXECUTE FUNCTION suppress_redundant_updates_trigger()" if shop.engine else "BEGIN SELECT 1; END"
    await shop.sql(
        f"CREATE TRIGGER audit BEFORE UPDATE ON sale FOR EACH ROW {body}", "CREATE UNIQUE INDEX once ON sale (n)"
    )
    await shop.deploy(WIDER, version=2)
    (message,) = caplog.messages
    assert all(each in message for each in ("TRIGGER audit", "UNIQUE INDEX once", "CONSTRAINT positive CHECK"))


@on_postgres
async def test_a_dependent_view_refuses_the_switch_by_name(shop):
    await shop.deploy()
    await shop.sql("CREATE VIEW report AS SELECT sum(n) FROM sale")
    with pytest.raises(ProjectionError, match=r"view report depends on table sale.*old view stays") as raised:
        await shop.deploy(WIDER, version=2)
    assert "CASCADE" not in str(raised.value)
    assert await shop.sql("SELECT * FROM report") == [(3,)]
    await shop.sql("DROP VIEW report")
    await shop.deploy(WIDER, version=2)


@on_sqlite
async def test_a_dependent_view_stays_and_is_named_when_it_breaks(shop, caplog):
    await shop.deploy()
    await shop.sql("CREATE VIEW report AS SELECT sum(n) FROM sale", "CREATE VIEW notes AS SELECT note FROM sale")
    await shop.deploy(NARROWER, version=2)
    await shop.deploy(NARROWER, version=3)
    assert await shop.sql("SELECT * FROM report") == [(3,)]
    (message,) = caplog.messages
    assert "['notes']" in message


@on_postgres
@pytest.mark.parametrize(("old", "new", "first_long"), [("TEXT", SALE, 1), ("TEXT", WIDER, 1), ("VARCHAR(9)", SALE, 3)])
async def test_a_new_version_drops_an_index_to_store_longer_values(shop, caplog, old, new, first_long):
    def note(record, rows):
        long = Random(0).randbytes(3000).hex()
        rows.write("INSERT INTO sale (note) VALUES (:note)", note=long if record.data.n >= first_long else "")

    await shop.deploy(SALE.replace("note TEXT", f"note {old}"), "CREATE INDEX IF NOT EXISTS by_note ON sale (note)")
    await shop.sql("CREATE INDEX by_tenant ON sale (tenant)")
    await shop.deploy(new, version=2, handler=note)
    await shop.sell("acme", 3)
    await shop.deploy(new, version=2, handler=note)
    assert await indexes(shop) == ["by_tenant"]
    assert not caplog.messages


@on_postgres
async def test_the_advice_quotes_the_columns_and_the_filter_of_a_publication(shop, caplog):
    await shop.deploy()
    limits = {"part": "(tenant, n) WHERE (n > 1)", "few": "WHERE (n > 2)", "whole": ""}
    for name, limit in limits.items():
        await shop.sql(f"CREATE PUBLICATION {name} FOR TABLE sale {limit} WITH (publish = 'insert')")
    await shop.deploy(WIDER, version=2)
    (message,) = caplog.messages
    assert f"sale [publication few had only {limits['few']}] [publication part had only {limits['part']}]." in message
