"""A shop whose events have personal data."""

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from calliope import Journal
from calliope.domain import InMemory, Projection
from calliope.personal import Personal, personal

ADA, GRACE = "ada.lovelace@example.org", "grace.hopper@example.org"


@dataclass(frozen=True)
class Registered:
    customer_id: str
    email: Annotated[str, Personal("customer_id")]
    phone: Annotated[str | None, Personal("customer_id")] = None


@dataclass(frozen=True)
class Moved:
    customer_id: str
    country: str


@personal("sender", "recipient")
@dataclass(frozen=True)
class MessageSent:
    sender: str
    recipient: str
    text: str


Happened = Registered | Moved | MessageSent


def opened(folder: Path, **options: object) -> Journal:
    return Journal.open(folder / "shop.db", keys=folder / "keys.db", **options)  # type: ignore[arg-type]


def files_with(text: str, folder: Path) -> list[str]:
    """Return the names of the files in which a text can be found."""
    forms = [text.encode(), text.encode("utf-16-le"), text.encode().hex().encode()]
    return [path.name for path in folder.rglob("*") if path.is_file() and any(f in path.read_bytes() for f in forms)]


def addresses_in(journal: Journal, name: str = "addresses") -> tuple[Projection[dict], InMemory[dict]]:
    """Return a projection that keeps the email of each customer, and its target."""
    target = InMemory[dict](dict)
    projection = Projection(name, journal, target)
    projection.on(Registered)(lambda record, view: view.update({record.data.customer_id: record.data.email}))
    return projection, target
