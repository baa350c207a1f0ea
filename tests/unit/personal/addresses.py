"""An aggregate and a view that hold the addresses of the people in `people.py`."""

from collections.abc import Sequence

from calliope import Journal
from calliope.domain import Decider, Projection, Repository
from calliope.domain.sql_transaction import SqlTransaction
from calliope.domain.sql_view import SqlView
from tests.unit.personal.people import Happened, Registered

Addresses = dict[str, str]


def decide(command: Happened, state: Addresses) -> Sequence[Happened]:
    return [command]


def evolve(state: Addresses, event: Happened) -> Addresses:
    return {**state, event.customer_id: event.email} if isinstance(event, Registered) else state


BOOK = Decider[Addresses, Happened, Happened]({}, decide, evolve)


def book(journal: Journal) -> Repository[Addresses, Happened, Happened]:
    return Repository(journal, BOOK, Happened, state_type=Addresses, snapshot_every=2)


TABLE = "CREATE TABLE IF NOT EXISTS person (id TEXT PRIMARY KEY, email TEXT)"


def addresses(journal: Journal, view: SqlView) -> Projection[SqlTransaction]:
    projection = Projection("addresses", journal, view)

    @projection.on(Registered)
    def registered(record, rows) -> None:
        rows.write("INSERT INTO person VALUES (:id, :email)", id=record.data.customer_id, email=record.data.email)

    return projection
