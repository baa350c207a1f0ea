"""A program's own snapshots, and the check for renamed fields, on PostgreSQL and NATS."""

from dataclasses import make_dataclass

import pytest

from calliope import Journal
from calliope.inspection import check_code
from tests.helpers import nats, postgres
from tests.unit.personal.own_states import check_own_states

pytestmark = pytest.mark.anyio


@pytest.fixture(scope="module", params=["postgres", "nats"])
def new_url(request):
    if request.param == "nats":
        with nats.server() as url:
            yield lambda: nats.url_of_journal(url, nats.new_journal(), timeout=120)
    else:
        url = request.getfixturevalue("postgres_url")
        yield lambda: postgres.url_of_schema(url, postgres.new_schema())


async def test_a_snapshot_is_erased_with_its_person_and_no_other(new_url, tmp_path):
    url = new_url()
    keys = new_url() if url.startswith("postgres") else tmp_path / "keys.db"
    await check_own_states(lambda: Journal.open(url, keys=keys))


async def test_a_renamed_field_is_reported(new_url):
    old = make_dataclass("Joined", [("age", int, 0), ("phone", str, "")])
    new = make_dataclass("Joined", [("mobile", str, ""), ("age", int, 0)])
    async with Journal.open(new_url()) as journal:
        await journal.event_stream("club", old).persist(old(36, "555"))
        [problem] = (await check_code(journal, new)).problems
        assert "stored 'phone'" in problem
        assert await check_code(journal, new, ignore_unknown="Joined.phone")
