"""A handler's objects show no old value after what the database does by itself, whoever has set that up."""

import pytest
from sqlalchemy import Column, ForeignKey, Integer, Table, event, func, select, update
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import DeclarativeBase, column_property, relationship

from calliope.domain import ProjectionParkedError
from tests.integration.domain.boxes import RAISE, TRIGGER, Box, Stamp, pack
from tests.integration.domain.boxes import view as view
from tests.integration.domain.view_steps import club as club
from tests.integration.domain.view_steps import on_postgres, on_sqlite, run
from tests.integration.domain.view_steps import server as server

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


NOTE = "INSERT INTO log VALUES (1)"


def trigger(when, body):
    return [
        f"CREATE FUNCTION fired() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NEW; END $$",
        f"CREATE TRIGGER fired {when} FOR EACH ROW EXECUTE FUNCTION fired()",
    ]


def after(server, when, body):
    return trigger(f"AFTER {when}", body) if server else [f"CREATE TRIGGER fired AFTER {when} BEGIN {body}; END"]


async def run_with(club, view, definitions, *steps):
    """Create things of which the view was not told, after its first batch."""

    async def define(rows):
        for each in definitions:
            await (await rows.connection()).exec_driver_sql(each)

    await run(club, view, pack, define, *steps, batch=1)


def assert_refused(held, attribute):
    with pytest.raises(InvalidRequestError, match=r"load it with `rows\.get`"):
        getattr(held, attribute)


async def assert_both_count(club, view, definitions, statement):
    async def count(rows):
        box = await rows.get(Box, 1)
        rows.write(statement)
        assert_refused(box, "n")
        (await rows.get(Box, 1)).n += 1

    await run_with(club, view, definitions, count)
    assert (await view.get(Box, 1)).n == 11


@on_sqlite
@pytest.mark.parametrize(
    ("definitions", "statement"),
    [
        ([TRIGGER], NOTE),
        ([TRIGGER, f"CREATE TRIGGER t AFTER DELETE ON stamp BEGIN {NOTE}; END"], "DELETE FROM stamp WHERE id = 1"),
        (
            ["CREATE VIEW v AS SELECT 1 m", f"CREATE TRIGGER t INSTEAD OF UPDATE ON v BEGIN {RAISE}; END"],
            "UPDATE v SET m = 2",
        ),
        (
            [
                "DELETE FROM stamp",
                "DROP TABLE box",
                "CREATE TABLE box (id INT PRIMARY KEY ON CONFLICT REPLACE, outer_id, n, twice, tags, notes)",
                "INSERT INTO box (id, n) VALUES (1, 0)",
            ],
            "INSERT INTO box (id, n) VALUES (1, 10)",
        ),
    ],
    ids=["trigger", "chain", "view", "replace"],
)
async def test_the_routines_of_sqlite_count(club, view, definitions, statement):
    await assert_both_count(club, view, definitions, statement)


@on_postgres
@pytest.mark.parametrize(
    ("definitions", "statement"),
    [
        (trigger("AFTER INSERT ON log", RAISE), NOTE),
        (trigger("AFTER INSERT ON log", "EXECUTE 'UPD' || 'ATE box SET n = 10'"), NOTE),
        (trigger("BEFORE UPDATE OF tags ON box", "SELECT 10 INTO NEW.n"), "UPDATE box SET tags = '[]'"),
        ([f"CREATE FUNCTION up() RETURNS void LANGUAGE sql AS '{RAISE}'"], "SELECT up()"),
        (
            [
                f"CREATE FUNCTION up() RETURNS int LANGUAGE sql AS '{RAISE} RETURNING n'",
                "ALTER TABLE log ADD number int DEFAULT up()",
            ],
            NOTE,
        ),
        (["CREATE VIEW v AS SELECT n AS m FROM box"], "UPDATE v SET m = 10"),
        ([f"CREATE RULE r AS ON INSERT TO log DO ALSO {RAISE}"], NOTE),
        (["ALTER TABLE box INHERIT log"], "UPDATE log SET n = 10"),
        (
            [
                "ALTER TABLE log ADD FOREIGN KEY (n) REFERENCES stamp ON DELETE CASCADE",
                NOTE,
                *trigger("AFTER DELETE ON log", RAISE),
            ],
            "DELETE FROM stamp",
        ),
    ],
    ids=["trigger", "dynamic", "own row", "function", "default", "view", "rule", "inherited", "cascade"],
)
async def test_the_routines_of_postgres_count(club, view, definitions, statement):
    await assert_both_count(club, view, definitions, statement)


async def test_the_trigger_of_an_object_counts_and_leaves_other_columns_loaded(club, server, view):
    async def stamp(rows):
        box = await rows.get(Box, 1)
        box.stamps.append(Stamp())
        await rows.flush()
        assert_refused(box, "n")
        assert (box.tags, len(box.stamps)) == ([], 1)
        (await rows.get(Box, 1)).n += 1

    await run_with(club, view, after(server, "INSERT ON stamp", RAISE), stamp)
    assert (await view.get(Box, 1)).n == 11


async def test_an_object_does_not_overwrite_the_trigger_of_another(club, server, view):
    async def both(rows):
        outer, inner = await rows.get(Box, 1), await rows.get(Box, 2)
        outer.tags = ["fires"]
        inner.n += 1

    with pytest.raises(ProjectionParkedError, match=r"box\.n could undo the trigger"):
        await run_with(club, view, after(server, "UPDATE OF tags ON box", RAISE), both)


@pytest.mark.parametrize("number", [0, 1], ids=["equal", "other"])
async def test_an_assignment_after_the_trigger_of_another_object_is_not_lost(club, server, view, number):
    async def both(rows):
        stamp = await rows.get(Stamp, 1)
        rows.add(Box(id=4))
        stamp.box_id = 3 - number

    with pytest.raises(ProjectionParkedError, match=r"stamp\.box_id could undo the trigger"):
        await run_with(club, view, after(server, "INSERT ON box", "UPDATE stamp SET box_id = 1"), both)


@on_postgres
async def test_a_change_within_a_query_counts(club, view):
    async def count(rows):
        box = await rows.get(Box, 1)
        await rows.fetch(select(update(Box).values(n=10).returning(Box.id).cte()))
        assert_refused(box, "n")
        (await rows.get(Box, 1)).n += 1

    await run(club, view, pack, count)
    assert (await view.get(Box, 1)).n == 11


@on_postgres
async def test_a_trigger_that_corrects_its_own_row_allows_many_changes(club, view):
    async def change_all(rows):
        for box in await rows.fetch(select(Box)):
            box.n = -box.id

    await run_with(club, view, trigger("BEFORE UPDATE ON box", "NEW.n := abs(NEW.n)"), change_all)
    assert await view.fetch("SELECT n FROM box ORDER BY id") == [(1,), (2,), (3,)]


async def test_a_changed_relationship_does_not_miss_a_statement(club, view):
    async def stamp(rows):
        box = await rows.get(Box, 1)
        box.stamps.append(Stamp(id=7))
        rows.write("INSERT INTO stamp VALUES (8, 1)")
        assert_refused(box, "stamps")

    await run(club, view, pack, stamp)
    assert {each.id for each in (await view.get(Box, 1)).stamps} == {7, 8}


@on_sqlite
@pytest.mark.parametrize("change", ["added", "moved", "deleted"])
async def test_only_a_relationship_that_sent_objects_contradict_is_unloaded(club, view, change):
    async def step(rows):
        box, other = await rows.get(Box, 3), await rows.get(Box, 1)
        if change == "added":
            rows.add(Stamp(box_id=3))
        elif change == "moved":
            box.stamps[0].box_id = 2
        else:
            await rows.delete(box.stamps[0])
        await rows.flush()
        assert_refused(box, "stamps")
        other.n = 5 + len(other.stamps)

    await run(club, view, pack, step)
    assert (await view.get(Box, 1)).n == 5


async def test_a_trigger_for_another_column_refuses_nothing(club, server, view):
    async def change_all(rows):
        for box in await rows.fetch(select(Box)):
            box.n += 1

    await run_with(club, view, after(server, "UPDATE OF tags, notes ON box", RAISE), change_all)
    assert await view.fetch("SELECT DISTINCT n FROM box") == [(1,)]


@on_sqlite
@pytest.mark.parametrize("statement", ["DELETE FROM log", "SELECT 'DELETE' FROM box WHERE n = ''"])
async def test_an_insert_unloads_no_column_unless_rows_of_its_table_were_deleted(club, view, statement):
    async def insert(rows):
        box = await rows.get(Box, 1)
        rows.write(statement)
        rows.write("INSERT INTO box (id, n) VALUES (9, 0)")
        box.n += 1

    await run(club, view, pack, insert)


class Base(DeclarativeBase):
    pass


LIKES = Table("likes", Base.metadata, Column("post", ForeignKey("post.id")), Column("blog", ForeignKey("blog.id")))


class Post(Base):
    __tablename__ = "post"
    id = Column(Integer, primary_key=True)
    blog_id = Column(ForeignKey("blog.id"))
    votes = Column(Integer, default=0)
    touched = Column(Integer, onupdate=1)
    fans = relationship("Blog", secondary=LIKES, viewonly=True)


class Blog(Base):
    __tablename__ = "blog"
    id = Column(Integer, primary_key=True)
    pinned_id = Column(Integer)
    deletions = Column(Integer, default=0)
    twice = column_property(2 * pinned_id)
    size = column_property(select(func.count(Post.id)).where(Post.blog_id == id).scalar_subquery())  # noqa: A003
    posts = relationship(Post, order_by=Post.votes)
    best = relationship(Post, primaryjoin="and_(Post.blog_id == Blog.id, Post.votes > 5)", viewonly=True)
    pinned = relationship(Post, primaryjoin="foreign(Blog.pinned_id) == Post.id", post_update=True)
    liked = relationship(Post, secondary=LIKES)


class Teaser(Base):
    __table__ = Post.__table__


class Score(Base):
    __tablename__ = "score"
    id = Column(Integer, primary_key=True)
    votes = Column(Integer)


@event.listens_for(Post, "after_delete")
def count_deletion(_mapper, connection, _post):
    connection.exec_driver_sql("UPDATE blog SET deletions = deletions + 1")


def publish(rows):
    rows.write("CREATE VIEW score AS SELECT blog_id AS id, sum(votes) AS votes FROM post GROUP BY blog_id")
    rows.add(Blog(id=1, pinned_id=3, posts=[Post(id=1), Post(id=2)]))


async def test_values_that_derive_from_other_rows_are_unloaded(club):
    def unloads(change, kind, *attributes):
        async def step(rows):
            blog, post, held = await rows.get(Blog, 1), await rows.get(Post, 1), await rows.get(kind, 1)
            assert vars(held).keys() >= set(attributes)
            if sending := rows.write(change) if isinstance(change, str) else change(rows, blog, post):
                await sending
            await rows.flush()
            for each in attributes:
                assert_refused(held, each)
            assert vars(await rows.get(kind, 1)).keys() >= set(attributes)

        return step

    def vote(rows, blog, post):
        post.votes += 1

    async def pin(rows):
        blog = await rows.get(Blog, 1)
        rows.add(post := Post(id=3))
        await rows.flush()
        assert blog.pinned is post
        rows.write("DELETE FROM post WHERE id = 4")
        assert await (await rows.connection()).run_sync(lambda _: blog.pinned) is post

    steps = [
        unloads(vote, Blog, "posts"),
        unloads(vote, Teaser, "votes"),
        unloads(vote, Score, "votes"),
        unloads("UPDATE post SET votes = 9", Score, "votes"),
        unloads("UPDATE post SET votes = 0", Blog, "posts", "best"),
        unloads(lambda rows, *_: rows.add(Post(id=4, blog_id=1)), Blog, "size"),
        pin,
        unloads("DELETE FROM post WHERE id = 3", Blog, "pinned"),
        unloads("INSERT INTO post (id) VALUES (3)", Blog, "pinned"),
        unloads(lambda _, blog, post: blog.liked.append(post), Post, "fans"),
        unloads(lambda rows, blog, _: rows.delete(blog.pinned), Blog, "deletions"),
    ]
    async with club.view(Blog, Post) as view:
        await run(club, view, publish, *steps, batch=1)


@on_sqlite
async def test_stored_objects_stay_loaded_beside_a_trigger_for_the_time_of_a_change(club):
    async def change(rows):
        blog = await rows.get(Blog, 1)
        for post in blog.posts:
            post.votes += 1
        await rows.flush()
        assert blog.twice == 6
        blog.liked.append(post)
        await rows.flush()
        assert (blog.liked, post.votes) == ([post], 1)

    touch = after(None, "UPDATE ON post", "UPDATE post SET touched = 2 WHERE id = NEW.id")
    async with club.view(Blog, Post, *touch) as view:
        await run(club, view, publish, change)
