"""Alembic creates a declared outbox and keeps it, also one that `create_table` or an earlier release has made."""

import io
import re
import sqlite3
from contextlib import closing

import pytest
from alembic import command
from alembic.config import Config
from sqlalchemy import Column, Integer, MetaData, Table, create_engine

from calliope import Journal
from calliope.domain import Outbox
from tests.helpers.outboxes import Placed, in_journal
from tests.helpers.samples import for_each_sample

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

ENV = """
from alembic import context

given = context.config.attributes
options = {"target_metadata": given["metadata"], "compare_server_default": True, **given["options"]}
if context.is_offline_mode():
    context.configure(url=given["engine"].url, literal_binds=True, **options)
    context.run_migrations()
else:
    with given["engine"].begin() as connection:
        context.configure(connection=connection, **options)
        context.run_migrations()
"""

CONVENTION = {"ix": "ix_%(column_0_label)s", "ck": "ck_%(table_name)s_%(constraint_name)s", "pk": "pk_%(table_name)s"}


class Project:
    def __init__(self, folder, engine, outbox, **options):
        self.engine, self.outbox, self.metadata = engine, outbox, MetaData(naming_convention=CONVENTION)
        for _ in range(2):
            outbox.declare_tables(self.metadata)
        given = {"engine": engine, "metadata": self.metadata, "options": options}
        self.config = Config(folder / "alembic.ini", stdout=io.StringIO(), attributes=given)
        command.init(self.config, str(folder / "migrations"))
        (folder / "migrations" / "env.py").write_text(ENV)

    def offline(self):
        """Run the SQL that the offline mode prints."""
        self.config.output_buffer = io.StringIO()
        command.upgrade(self.config, "head", sql=True)
        script = self.config.output_buffer.getvalue()  # autogenerate has already made Alembic's own table
        with self.engine.begin() as connection:
            for statement in filter(
                str.strip, re.sub(r"TABLE (?=\S*alembic)", "TABLE IF NOT EXISTS ", script).split(";\n")
            ):
                connection.exec_driver_sql(statement)

    async def check(self):
        command.check(self.config)
        async with Journal.open("memory://") as journal:
            relay = self.outbox.relay(journal, self.engine.url.render_as_string(hide_password=False))
            assert await relay.parked() == []
            for number in range(2):
                with self.engine.begin() as connection:
                    self.outbox.add(connection, "order", Placed(number))
                    last_id = connection.exec_driver_sql(f"SELECT max(id) FROM {self.outbox.table}").scalar()
                await relay.catch_up()
            assert (await in_journal(journal), last_id) == ([0, 1], 2)


@pytest.fixture(params=["sqlite", "postgres", "postgres with a schema"])
def project(request, tmp_path):
    outbox, options = Outbox(Placed), {}
    if request.param == "sqlite":
        engine = create_engine(f"sqlite:///{tmp_path}/shop.db")
    else:
        schema, path = request.getfixturevalue("table").partition(".")[0], "public"
        if request.param == "postgres":
            path = schema
        else:
            outbox = Outbox(Placed, table=f"{schema}.outbox")
            options = {
                "include_schemas": True,
                "version_table_schema": schema,
                "include_name": lambda name, kind, _: kind != "schema" or name == schema,
            }
        url = request.getfixturevalue("postgres_url").replace("postgresql:", "postgresql+psycopg2:")
        engine = create_engine(f"{url}{'&' if '?' in url else '?'}options=-csearch_path%3D{path}")
    yield Project(tmp_path, engine, outbox, **options)
    engine.dispose()


@pytest.mark.parametrize("is_offline", [False, True])
async def test_alembic_creates_a_declared_outbox(project, is_offline):
    command.revision(project.config, autogenerate=True)
    project.offline() if is_offline else command.upgrade(project.config, "head")
    await project.check()


@pytest.mark.parametrize("is_offline", [False, True])
async def test_alembic_keeps_an_outbox_that_a_migration_has_created(project, is_offline):
    script = command.revision(project.config)
    with open(script.path, "a") as file:  # noqa: ASYNC230 - the file is small
        file.write(f"from {__name__} import Outbox, Placed\n")
        file.write(f"def upgrade(): Outbox(Placed, table={project.outbox.table!r}).create_table(op.get_bind())\n")
    project.offline() if is_offline else command.upgrade(project.config, "head")
    await project.check()


async def test_create_all_and_create_table_can_follow_each_other(project):
    project.metadata.create_all(project.engine)
    with project.engine.begin() as connection:
        project.outbox.create_table(connection)
    await project.check()


@for_each_sample("outbox-1.sql")
def test_alembic_keeps_a_stored_outbox(sample, tmp_path):
    with closing(sqlite3.connect(tmp_path / "shop.db")) as connection:
        connection.executescript(sample.read_text())
    engine = create_engine(f"sqlite:///{tmp_path}/shop.db")
    command.check(Project(tmp_path, engine, Outbox(Placed)).config)
    engine.dispose()


def test_the_default_schema_of_the_models_does_not_move_the_outbox():
    metadata = MetaData(schema="shop")
    Outbox(Placed).declare_tables(metadata)
    assert set(metadata.tables) == {"calliope_outbox", "calliope_outbox_state"}
    with pytest.raises(TypeError, match="must be a MetaData"):
        Outbox(Placed).declare_tables(Table("orders", metadata, Column("id", Integer)))
