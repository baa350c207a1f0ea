"""One process of a club's program: an aggregate with snapshots, and three projections.

`ledger` is rebuilt after an erasure, `contacts` has a handler for erasures, and `mails` has an effect outside.
"""

from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from calliope import Journal, RecordedEvent
from calliope.domain import AtLeastOnce, Decider, JournalOffsets, Projection, Repository
from calliope.domain.sql_transaction import SqlTransaction
from calliope.domain.sql_view import SqlView
from calliope.personal.key_cache import CHECK_SECONDS
from calliope.personal.keyring import Keyring
from calliope.stores.opening import opener
from tests.property.club.interruptions import Process, point
from tests.property.club.model import Happened, Joined, Line, Visited, line_of
from tests.property.club.places import Files

VIEWS = ("ledger", "contacts")
PROJECTIONS = (*VIEWS, "mails")


@dataclass(frozen=True)
class Card:
    lines: tuple[Line, ...] = ()


CARD = Decider(Card(), lambda happened, card: happened, lambda card, each: Card((*card.lines, line_of(each))))
TIDIED_CARD = replace(CARD, evolve=lambda card, each: replace(card, lines=(*card.lines, line_of(each))))


class Worker(Process):
    """A process with its own connections, caches and projections.

    Attributes:
        version: the version of its views. Each version has another column.
        on_handled: gets the worker, the name of a projection, and the line of each event that it handles.
        is_repaired: whether the handlers accept bad events.
    """

    def __init__(self, version: int, on_handled: Callable[[Worker, str, Line], None]) -> None:
        super().__init__()
        self.version = version
        self.on_handled = on_handled
        self.is_repaired = False
        self._seconds = 0.0
        self._stack = AsyncExitStack()

    async def open(self, places: Files, url: str, archive: str, batch: int) -> None:
        keyring = Keyring(places.open_keys, is_owner=True, now=lambda: self._seconds)
        journal = Journal(opener(url, "relaxed"), keyring=keyring, open_archive=opener(archive, "relaxed"))
        self.journal = await self._stack.enter_async_context(journal)
        self.cards = self.new_cards()
        database = places.database(self._stack)
        columns = f"number INTEGER, member TEXT, email TEXT, version INTEGER, new_in_{self.version} TEXT"
        self.views = {
            name: await self._stack.enter_async_context(
                SqlView(database, f"CREATE TABLE IF NOT EXISTS {name} ({columns})")
            )
            for name in VIEWS
        }
        new = partial(Projection, journal=journal, attempts=1, skip_removed=True)
        self.projections: dict[str, Projection[Any]] = {
            name: new(name, target=view, batch=batch, version=self.version, resume_rebuilds=True)
            for name, view in self.views.items()
        }
        mails = AtLeastOnce(None, JournalOffsets(journal))
        self.projections["mails"] = new("mails", target=mails, keeps_personal_data=False)
        for name, projection in self.projections.items():
            for event_class in (Joined,) if name == "contacts" else (Joined, Visited):
                projection.on(event_class)(partial(self._handle, name))
        self.projections["contacts"].on_forgotten(self._forget)

    async def close(self) -> None:
        await self._stack.aclose()

    def new_cards(self, decider: Decider[Card, Happened, Happened] = CARD) -> Repository[Card, Happened, Happened]:
        return Repository(self.journal, decider, Happened, state_type=Card, snapshot_every=2)

    def wait_a_second(self) -> None:
        """Let the time pass in which a process may overlook that another one has forgotten or deleted something."""
        self._seconds += CHECK_SECONDS
        self.journal.reader.removals.expire()

    async def _handle(self, name: str, record: RecordedEvent[Happened], rows: SqlTransaction | None) -> None:
        await point()
        if record.data.is_bad and not self.is_repaired:
            raise ValueError(f"a bad event: {record.data}")
        number, email = line_of(record.data)
        self.on_handled(self, name, (number, email))
        if rows is not None:
            insert = f"INSERT INTO {name} (number, member, email, version) VALUES (:number, :member, :email, :version)"
            member = getattr(record.data, "member", "")
            rows.write(insert, number=number, member=member, email=email, version=self.version)

    async def _forget(self, member: str, rows: SqlTransaction) -> None:
        await point()
        rows.write("DELETE FROM contacts WHERE member = :member", member=member)
