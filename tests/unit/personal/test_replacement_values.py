"""A replacement value that is stored again does not reopen an erasure, and shows nothing of a living person."""

from dataclasses import dataclass
from datetime import date
from typing import Annotated

import pytest

from calliope import UntypedEvent
from calliope.domain.reacting.carried import Carrier
from calliope.personal import Personal
from calliope.personal.payloads import SEALED
from tests.unit.personal.people import opened

pytestmark = pytest.mark.anyio


@dataclass
class Screened:
    patient: str
    name: Annotated[str, Personal("patient")] = ""
    phone: Annotated[str | None, Personal("patient")] = None
    is_positive: Annotated[bool, Personal("patient")] = False
    doses: Annotated[tuple[int, ...], Personal("patient")] = ()
    born: Annotated[date, Personal("patient", forgotten=date(1900, 1, 1))] = date(1900, 1, 1)


KNOWN = Screened("ada", "Ada", "0123", True, (5,), date(1815, 12, 10))


async def encrypted_fields(journal, way, screened):
    """Store an event, and return the names of its encrypted fields."""
    if way == "carried":
        carrier = Carrier(Screened, journal.keyring)
        await carrier.prepare([screened])
        data = carrier.carried(screened).data
    else:
        if way == "replicated":
            await journal.replicated_event_stream("r", Screened, replica_id="a", follows="journal").persist(screened)
        elif way == "together":
            await journal.persist_all(journal.event_stream("p", Screened).change(screened))
        else:
            await journal.event_stream("p", Screened).persist(screened)
        data = (await journal.records(types=Screened, event_type=UntypedEvent).run_collect())[-1].data.data
    return {name for name, value in data.items() if isinstance(value, dict) and SEALED in value}


WAYS = pytest.mark.parametrize("way", ["plain", "together", "replicated", "carried"])


@pytest.mark.slow
@WAYS
async def test_a_forgotten_person_gets_no_key_for_them(tmp_path, way):
    async with opened(tmp_path) as journal:
        await encrypted_fields(journal, way, KNOWN)
        await journal.forget("ada")
        assert await encrypted_fields(journal, way, Screened("ada")) == set()
    async with opened(tmp_path) as journal:
        assert await encrypted_fields(journal, way, Screened("ada")) == set()
        assert await journal.forget("ada") == 0


@pytest.mark.slow
@WAYS
async def test_those_of_a_new_or_returned_person_are_encrypted(tmp_path, way):
    revealing = {"is_positive", "doses", "born"}
    async with opened(tmp_path) as journal, opened(tmp_path) as elsewhere:
        assert await encrypted_fields(journal, way, Screened("ada")) == revealing
        await journal.forget("ada")
        assert await encrypted_fields(journal, way, Screened("ada")) == set()
        assert await encrypted_fields(journal, way, Screened("grace")) == revealing
        assert await encrypted_fields(elsewhere, way, Screened("ada", "Ada")) == {"name", *revealing}
        assert await encrypted_fields(journal, way, Screened("ada")) == revealing
