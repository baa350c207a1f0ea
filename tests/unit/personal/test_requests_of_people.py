"""A request for erasure or access concerns all data of one person, and none of the others."""

import re
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import anyio
import pytest

from calliope import EventEncodingError, Journal
from calliope.inspection import ErasureTimeoutError, lost_keys, remains_of, wait_until_forgotten
from calliope.personal import Personal
from tests.unit.personal.people import ADA, GRACE, Moved, Registered, addresses_in, opened

pytestmark = pytest.mark.anyio

PAGE = (Path(__file__).parents[3] / "docs/events/personal-data.md").read_text(encoding="utf-8")


@dataclass
class Admitted:
    guardian_id: str | None = None
    phone: Annotated[str | None, Personal("guardian_id")] = None


@pytest.fixture
async def journal(anyio_backend):
    async with Journal.open("memory://", keys="memory://", archive="memory://") as journal:
        for each in (Registered("grace", GRACE), Registered("ada", ADA)):
            await journal.event_stream("people", Registered).persist(each)
        yield journal


async def test_only_a_present_value_needs_a_person(journal):
    admissions = journal.event_stream("admissions", Admitted)
    await admissions.persist(Admitted())
    with pytest.raises(EventEncodingError, match="guardian_id names the person"):
        await admissions.persist(Admitted(None, "555"))
    assert await admissions.query().run_collect() == [Admitted()]


async def test_views_hear_of_a_person_without_any_value(journal):
    await journal.event_stream("admissions", Admitted).persist(Admitted("alan"))
    await journal.forget("alan")
    assert [each.subjects for each in await journal.erasures.after(0)] == [{"alan"}]


async def test_an_event_after_forget_needs_a_second_forget(journal):
    await journal.forget("ada")
    assert "forget again" not in str(await remains_of(journal, "ada", "grace"))
    await journal.event_stream("admissions", Admitted).persist(Admitted("ada", "0123"))
    remains = await remains_of(journal, "ada", "grace")
    assert (remains.keys, remains.new_keys) == (2, 1)
    assert "stored after forget; forget again" in str(remains)
    await journal.forget("ada")
    assert not await remains_of(journal, "ada")


async def test_an_erasure_that_lacks_events_names_the_handler_that_keeps_other_rows(journal):
    projection, target = addresses_in(journal)
    await projection.catch_up()
    await journal.delete_events(stream_id="people")
    await journal.forget("ada")
    await projection.catch_up()
    assert "on_forgotten" in str(await remains_of(journal, "ada"))
    projection.on_forgotten(lambda person, view: view.__delitem__(person))
    await projection.catch_up()
    assert target.view == {"grace": GRACE}
    assert not await remains_of(journal, "ada")


async def test_a_confirmation_does_not_read_each_archived_stream(journal, monkeypatch):
    for number in range(40):
        await journal.event_stream(f"moves-{number % 20}", Moved).persist(Moved("ada", "GB"))
    await journal.archive(prefix="moves-")
    await journal.forget("ada")
    read_stream, read = type(journal.store).read_stream, []

    async def noted(store, stream_id, **options):
        read.append(stream_id)
        return await read_stream(store, stream_id, **options)

    monkeypatch.setattr(type(journal.store), "read_stream", noted)
    await wait_until_forgotten(journal, "ada")
    assert read
    assert not [each for each in read if each.startswith("moves-")]


@pytest.mark.slow
async def test_a_key_that_only_the_archive_needs_counts_as_lost(tmp_path):
    async with opened(tmp_path, archive=tmp_path / "old.db") as journal:
        await journal.event_stream("people", Registered).persist(Registered("ada", ADA))
        assert (await journal.archive(prefix="people", whole_streams=True)).events == 1
    async with Journal.open(tmp_path / "shop.db", keys="memory://", archive=tmp_path / "old.db") as journal:
        assert len(await lost_keys(journal)) == 1


async def test_the_timeout_ends_the_search_of_a_slow_archive(journal, monkeypatch):
    await journal.archive(prefix="people")
    await journal.forget("ada")
    monkeypatch.setattr(journal.reader.archive.store, "read_all", lambda *_, **__: anyio.sleep_forever())
    with anyio.fail_after(60), pytest.raises(ErasureTimeoutError, match="allow a longer timeout"):
        await wait_until_forgotten(journal, "ada", timeout=0.05)


async def test_the_recipe_for_access_requests_collects_the_data_of_one_person(journal):
    names = {"Journal": Journal, "Registered": Registered, "Moved": Moved}
    exec(re.search(r"access request\n.*?```py\n(.*?)```", PAGE, re.DOTALL)[1], names)
    await journal.event_stream("people", Moved).persist(Moved("ada", "GB"))
    await journal.archive(prefix="people")
    report = (await names["data_of"](journal, "ada")).decode()
    assert [each in report for each in (ADA, "GB", "grace")] == [True, True, False]
