"""Sessions of SQLAlchemy add events in their listeners, and find the outbox among several binds."""

import asyncio
from contextlib import ExitStack

import pytest
from sqlalchemy import Integer, create_engine, event, func, select
from sqlalchemy.ext.asyncio import AsyncSession, async_scoped_session, async_sessionmaker, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Session, mapped_column, object_session, scoped_session, sessionmaker

from calliope.domain import Outbox, OutboxError
from tests.helpers.outboxes import Placed

pytestmark = pytest.mark.anyio

outbox = Outbox(Placed)

OF_SESSIONS = ["before_flush", "after_flush", "after_flush_postexec", "before_commit"]


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id = mapped_column(Integer, primary_key=True)


class Visit(Base):
    __tablename__ = "visits"
    id = mapped_column(Integer, primary_key=True)


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def create(connection, *, has_outbox=True):
    Base.metadata.create_all(connection)
    if has_outbox:
        outbox.create_table(connection)


def new_engine(stack, **options):
    engine = create_engine("sqlite://")
    stack.callback(engine.dispose)
    with engine.begin() as connection:
        create(connection, **options)
    return engine


def count_in(engine):
    with engine.connect() as connection:
        return len(outbox.waiting(connection))


def listen(stack, session, name):
    def in_session(session, *_):
        outbox.add(session, "order", Placed(1))

    def in_mapper(_, connection, order):
        outbox.add(connection if name == "after_insert" else object_session(order), "order", Placed(1))

    listener = (session, name, in_session) if name in OF_SESSIONS else (Order, name, in_mapper)
    event.listen(*listener)
    stack.callback(event.remove, *listener)


@pytest.mark.parametrize("name", [*OF_SESSIONS, "before_insert", "after_insert"])
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("has_binds", [False, True])
async def test_a_listener_adds_its_event_in_the_transaction(stack, name, is_async, has_binds):
    def use(session):
        create(session.connection(bind_arguments={"mapper": Order}))
        session.commit()
        listen(stack, session, name)
        for end in (session.rollback, session.commit):
            session.add(Order())
            session.flush()
            end()
        assert (len(outbox.waiting(session)), session.scalar(select(func.count(Order.id)))) == (1, 1)

    engines = [create_async_engine("sqlite+aiosqlite://") if is_async else create_engine("sqlite://") for _ in range(2)]
    options = {"binds": {Visit: engines[0], Order: engines[1]}} if has_binds else {"bind": engines[0]}
    if is_async:
        async with AsyncSession(**options) as session:
            await session.run_sync(use)
    else:
        with Session(**options) as session:
            use(session)
    for engine in engines:
        await engine.dispose() if is_async else engine.dispose()


def test_a_scoped_session_works_in_its_own_listener(stack):
    engine = new_engine(stack)
    scoped = scoped_session(sessionmaker(engine))
    event.listen(scoped, "after_flush", lambda *_: outbox.add(scoped, "order", Placed(1)))
    scoped.add(Order())
    scoped.commit()
    scoped.remove()
    assert count_in(engine) == 1


def test_a_session_flushes_before_it_adds(stack):
    with Session(new_engine(stack)) as session:
        session.add(order := Order())
        outbox.add(session, "order", Placed(1))
        assert order.id == 1


@pytest.mark.parametrize(
    ("default", "having", "expected"),
    [
        (None, [1], 1),
        (None, [0], 0),
        (2, [1], 1),
        (2, [2], 2),
        (2, [0, 1, 2], 2),
        (None, [0, 1], "2"),
        (None, [], "none"),
    ],
)
def test_a_session_with_several_binds_uses_the_one_that_has_the_outbox(stack, default, having, expected):
    engines = [new_engine(stack, has_outbox=number in having) for number in range(3)]
    binds = {Visit: engines[0], Order: engines[1]}
    for _ in range(2):
        with Session(None if default is None else engines[default], binds=binds) as session, session.begin():
            if isinstance(expected, str):
                with pytest.raises(OutboxError, match=f"several binds, and {expected} of them.*bind_arguments"):
                    outbox.add(session, "order", Placed(1))
            else:
                outbox.add(session, "order", Placed(1))
    assert [count_in(engines[each]) for each in having] == [2 * (each == expected) for each in having]


def test_a_session_whose_binds_are_one_engine_creates_the_outbox_there(stack):
    engine = new_engine(stack, has_outbox=False)
    with Session(binds={Base: engine, Order: engine}) as session, session.begin():
        outbox.create_table(session)
        outbox.add(session, "order", Placed(1))
    assert count_in(engine) == 1


async def test_an_asynchronous_scoped_session_has_several_binds():
    engines = [create_async_engine("sqlite+aiosqlite://") for _ in range(2)]
    async with engines[1].begin() as connection:
        await connection.run_sync(create)
    scoped = async_scoped_session(
        async_sessionmaker(binds={Visit: engines[0], Order: engines[1]}), asyncio.current_task
    )
    await outbox.add_async(scoped, "order", Placed(1))
    assert [each.data for each in await outbox.waiting_async(scoped)] == [Placed(1)]
    await scoped.remove()
    for engine in engines:
        await engine.dispose()
