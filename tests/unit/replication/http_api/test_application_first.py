"""The web page shows the application's streams first, its processes by state, and its outboxes."""

from datetime import timedelta

import pytest

from calliope.domain import OutboxError, Retention
from calliope.domain.processes import events as steps
from calliope.domain.reacting.carried import Carried
from calliope.domain.reacting.following import Checkpoint
from calliope.inspection import activity, process_list
from replication.http_api.page import event_routes, process_routes
from replication.http_api.server import Access, Rights, Token
from tests.helpers.outboxes import Shop
from tests.unit.domain.inspected import DEADLINE, MORNING, Ordered, Paid, persist, record
from tests.unit.replication.http_api.responses import TOKEN, page_of

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

RECEIVED = steps.EventReceived("cause", 0, Carried("Ordered", 1, {}))
DECIDED = steps.CommandDecided("command", "order-1", Carried("Remind", 1, {}))
COMPLETED = steps.ProcessCompleted()

PAY = "calliope:process:pay:"


@pytest.fixture
async def page(monkeypatch):
    for module in (activity, process_list):
        monkeypatch.setattr(module, "READ_SECONDS", 600)
    async with page_of() as page:
        yield page


async def listed(page, **search):
    found = await page.get("/ui/data/process-list", **search)
    return [(each["process_id"], each["state"]) for each in found["processes"]]


@pytest.mark.slow
async def test_own_streams_are_hidden_only_on_request(page, monkeypatch):
    async def streams(**search):
        return [each["stream_id"] for each in (await page.get("/ui/data/streams", **search))["streams"]]

    ids = ["calliope", "calliope:a", "calliope:\U0010ffffz", "calliope;", "order"]
    for stream_id in ids:
        await persist(page.journal, stream_id, Paid("1") if ":" in stream_id else Ordered("1"))
    assert await streams() == ids
    assert await streams(hide_own=1) == ["calliope", "calliope;", "order"]
    assert await streams(hide_own=1, prefix="calliope:") == ids[1:3]
    monkeypatch.setattr(event_routes, "STREAMS", 1)
    assert [await streams(hide_own=1, after=ids[index]) for index in (0, 3, 4)] == [["calliope;"], ["order"], []]
    assert (await page.get("/ui/data/activity"))["types"] == [["Ordered", 3], ["Paid", 2]]
    assert (await page.get("/ui/data/activity", hide_own=1))["types"] == [["Ordered", 3]]
    assert (await page.get("/ui/data/events/1"))["neighbours"]["next"] == 2
    assert (await page.get("/ui/data/events/1", hide_own=1))["neighbours"]["next"] == 4


@pytest.mark.slow
async def test_a_process_is_listed_under_its_present_state(page):
    for events, state in (
        ([RECEIVED], "waiting"),
        ([DEADLINE], "waiting"),
        ([DECIDED, COMPLETED], "sending"),
        ([steps.CommandParked("command", "no mail")], "parked"),
        ([steps.CommandRetried("command")], "sending"),
        ([steps.CommandDelivered("command")], "finished"),
    ):
        await record(page.journal, f"{PAY}a:1", *events)
        assert await listed(page, state=state) == [("a:1", state)]
        (counts,) = (await page.get("/ui/data/process-list"))["managers"]
        assert {name: count for name, count in counts.items() if count} == {"name": "pay", state: 1}
    await page.get("/ui/data/process-list", 400, state="asleep")


async def test_processes_are_searched_and_paged_by_their_last_step(page, monkeypatch):
    monkeypatch.setattr(process_routes, "PROCESSES", 2)
    for stream_id in (f"{PAY}1", f"{PAY}2", "pay-13"):
        await record(page.journal, stream_id, RECEIVED)
    await record(page.journal, f"{PAY}1", COMPLETED)
    assert await listed(page) == await listed(page, id="1") == [("1", "finished"), ("13", "waiting")]
    before = (await page.get("/ui/data/process-list"))["next"]
    assert await listed(page, before=before) == await listed(page, stream=f"{PAY}2") == [("2", "waiting")]
    assert await listed(page, manager="other") == await listed(page, state="parked") == []


async def test_no_state_is_shown_before_the_journal_is_read(page, monkeypatch):
    monkeypatch.setattr(process_list, "READ_SECONDS", 0)
    monkeypatch.setattr(process_list, "_PAGE_RECORDS", 2)
    await record(page.journal, f"{PAY}1", RECEIVED, DEADLINE, COMPLETED)
    assert await page.get("/ui/data/process-list") == {"is_complete": False, "through": 2}
    assert await listed(page) == [("1", "finished")]


async def test_old_finished_processes_are_only_counted(page, monkeypatch):
    monkeypatch.setattr(process_list, "FINISHED_MAX", 1)
    for process_id in "12":
        await record(page.journal, PAY + process_id, RECEIVED, COMPLETED)
    await record(page.journal, f"{PAY}1", steps.DeadlineReached("id", MORNING))
    assert await listed(page) == [("2", "finished")]
    assert (await page.get("/ui/data/process-list"))["managers"][0]["finished"] == 2


async def test_a_deleted_process_leaves_the_list(page):
    await record(page.journal, f"{PAY}1", RECEIVED, COMPLETED)
    await page.journal.snapshots.save_snapshot("calliope:process:pay/checkpoint", Checkpoint(2, []), sequence_number=2)
    assert await listed(page) == [("1", "finished")]
    await Retention(page.journal, keep_finished=timedelta(0)).apply()
    assert await listed(page) == []


async def test_an_outbox_shows_its_rows_if_its_database_is_named(tmp_path):
    shop, places = Shop(tmp_path / "shop.db"), []
    for number in (1, 2):
        shop.add(f"order-{number}", 1, 2, 3)
    shop.execute("UPDATE calliope_outbox SET events = x'00' WHERE id = 1")
    async with page_of(outboxes=places) as page:
        with pytest.raises(OutboxError):
            await shop.relay(page.journal).catch_up()
        (unnamed,) = (await page.get("/ui/data/outboxes"))["outboxes"]
        assert (unnamed["batches"], unnamed["waiting"], unnamed["parked_count"]) == (1, None, None)
        places += [(shop.path, "calliope_outbox"), (tmp_path / "missing.db", "calliope_outbox"), (shop.path, "a b")]
        named, missing, invalid = (await page.get("/ui/data/outboxes"))["outboxes"]
    assert (named["batches"], named["waiting"], named["parked_count"]) == (1, 5, 1)
    assert named["parked"][0]["stream_id"] == "order-1"
    assert "there is no database" in missing["error"]
    assert "table must be" in invalid["error"]


@pytest.mark.parametrize(("level", "count"), [("write", 0), ("manage", 1)])
async def test_only_a_manager_sees_into_the_database_of_the_application(tmp_path, level, count):
    places = [(Shop(tmp_path / "shop.db").path, "calliope_outbox")]
    async with page_of(Access(Token(TOKEN, Rights(level))), outboxes=places) as page:
        page.client.headers["Authorization"] = f"Bearer {TOKEN.decode()}"
        assert len((await page.get("/ui/data/outboxes"))["outboxes"]) == count
