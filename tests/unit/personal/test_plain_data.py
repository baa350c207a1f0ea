"""Personal data can be erased however they came in, or `remains_of` says where they are."""

from dataclasses import dataclass
from typing import Annotated

import pytest

from calliope import EventEncodingError, Journal, UntypedEvent, event, upcast
from calliope.inspection import remains_of
from calliope.personal import Personal
from tests.unit.personal.people import ADA, GRACE, Registered, files_with, opened

pytestmark = pytest.mark.anyio


@event("plain.Subscribed", version=2)
@dataclass
class Subscribed:
    reader: str
    email: Annotated[str, Personal("reader")]
    language: Annotated[str, Personal("reader")] = ""


@upcast(Subscribed, from_version=1)
def _renamed(data):
    return {"reader": data["id"], "email": data["address"], "language": "en"}


FORMS = {
    "current": UntypedEvent("plain.Subscribed", {"reader": "ada", "email": ADA}, 2),
    "renamed": UntypedEvent("plain.Subscribed", {"id": "ada", "address": ADA}, 1),
    "undecorated": UntypedEvent("Registered", {"customer_id": "ada", "email": ADA}),
}


async def emails(journal):
    return [each.data.email async for each in journal.records(prefix="people", event_type=Subscribed | Registered)]


@pytest.mark.parametrize("is_replicated", [False, True])
@pytest.mark.parametrize("form", FORMS)
async def test_plain_data_are_encrypted_if_the_program_has_their_class(tmp_path, form, is_replicated):
    async with opened(tmp_path) as journal:
        journal.event_stream("others", Registered)
        stream = journal.event_stream("people", UntypedEvent)
        if is_replicated:
            stream = journal.replicated_event_stream("people", UntypedEvent, replica_id="a", follows="journal")
        (stored,) = (await stream.persist(FORMS[form])).records
        assert stored.data.data.keys() == FORMS[form].data.keys()
        await stream.persist(stored.data)  # a copy is not encrypted twice
        assert await emails(journal) == [ADA, ADA]
        assert await journal.forget("ada") == 1
        assert await emails(journal) == ["", ""]
        assert not (await remains_of(journal, "ada")).unencrypted
    assert not files_with(ADA, tmp_path)


async def test_plain_data_that_name_no_person_are_refused(tmp_path):
    async with opened(tmp_path) as journal:
        with pytest.raises(EventEncodingError, match="reader names the person of email") as refusal:
            await journal.event_stream("people", UntypedEvent).persist(
                UntypedEvent("plain.Subscribed", {"email": ADA}, 2)
            )
        assert ADA not in str(refusal.value)


@pytest.mark.parametrize("is_carried", [False, True])
@pytest.mark.parametrize("form", FORMS)
async def test_data_in_clear_text_remain_until_their_events_are_deleted(tmp_path, form, is_carried):
    own, other = FORMS[form], UntypedEvent("plain.Subscribed", {"reader": "grace", "email": GRACE}, 2)
    if is_carried:
        own = UntypedEvent(
            "calliope.test", {"sent": [{"type": own.type, "version": own.schema_version, "data": own.data}]}
        )
    async with Journal.open(tmp_path / "shop.db") as journal:
        await journal.event_stream("people", UntypedEvent).persist(own)
        await journal.event_stream("others", UntypedEvent).persist(other)
    async with opened(tmp_path) as journal:
        await journal.event_stream("later", Registered).persist(Registered("ada", ADA))
        await journal.forget("ada")
        remains = await remains_of(journal, "ada")
        assert remains.lines() == ["stream people: has events without encryption; delete them"]
        await journal.delete_stream("people")
        assert not await remains_of(journal, "ada")
