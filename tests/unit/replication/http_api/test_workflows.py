"""Workflows in the data of the web page, and in the metrics of a node."""

import json

import pytest

from calliope.domain import Limit, WorkflowFailedError, WorkflowRun, Workflows
from calliope.domain.reacting.workers import announced
from calliope.domain.workflows.storage.skills import Skills, skills_of_member
from calliope.inspection.workflow_requests import request
from calliope.inspection.workflow_standing import Staff, standing_of
from calliope.stores.protocol import StoredSnapshot
from calliope.stores.record import StoredType
from replication.http_api.page import workflow_routes
from tests.helpers import nats
from tests.helpers.samples import for_each_sample
from tests.helpers.waiting import until
from tests.unit.domain.workflows import operated
from tests.unit.domain.workflows.shops import do, effects, held, new_url, order, reaches
from tests.unit.replication.http_api.http_nodes import two_apis
from tests.unit.replication.http_api.responses import page_of, samples

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


@pytest.fixture(scope="session")
def nats_url():
    with nats.server() as url:
        yield url


@pytest.fixture(params=["sqlite", "postgres", "nats"])
def place(request, tmp_path):
    return new_url(request, tmp_path)


@pytest.fixture
async def page(place, anyio_backend):
    held.clear()
    async with page_of(place=place, allow_changes=True) as page:
        yield page


async def one(page, workflow_id):
    return await page.get("/ui/data/workflow", name="shop", id=workflow_id)


async def words(page, workflow_id):
    workflow = (await one(page, workflow_id))["workflow"]
    return workflow["label"], workflow["reason"]


async def shop_among_followers(page):
    (follower,) = (await page.get("/ui/data/followers"))["followers"]
    return follower


async def ask(page, what, workflow_id, status=200):
    return await page.post("/ui/data/workflow", status, name="shop", id=workflow_id, what=what)


async def fill(journal, home=None):
    async with (shop := operated.workflows_on(journal, home)).running():
        await operated.fill(shop)


async def test_a_search_continues_page_by_page(monkeypatch):
    for limit, value in {"WORKFLOWS": 1, "SEARCH_SECONDS": 0, "STEPS": 1}.items():
        monkeypatch.setattr(workflow_routes, limit, value)

    async def ids(**search):
        found = await page.get("/ui/data/workflows", **search)
        rest = await ids(**search | {"after": found["next"]}) if found["next"] else []
        return [each["id"] for each in found["workflows"]] + rest

    async with page_of() as page:
        assert await ids() == []
        await fill(page.journal)
        assert await ids() == ["done", "order:1", "stuck"]
        assert await ids(state="waiting") == await ids(prefix="o") == ["order:1"]
        assert (await ids(state="parked"), await ids(state="succeeded")) == (["stuck"], ["done"])
        last = await page.get("/ui/data/workflow", name="shop", id="done")
        earlier = await page.get("/ui/data/workflow", name="shop", id="done", before=last["next"])
        assert [each["name"] for each in earlier["steps"] + last["steps"]] == ["do", "end"]


async def test_what_cannot_be_done_is_refused():
    async with page_of() as page:
        await page.post("/ui/data/workflow", 403, name="shop", id="stuck", what="retry")
    async with page_of(allow_changes=True) as page:
        await fill(page.journal)
        await page.get("/ui/data/workflows", 400, state="asleep")
        unknown = await page.get("/ui/data/workflow", 404, name="shop", id="nothing")
        assert unknown["error"].startswith("There is no workflow 'nothing' in 'shop'.")
        await page.get("/ui/data/workflows", 404, name="shop", parent="nothing")
        for wrong in ("\0", "x" * 5_000):
            await page.get("/ui/data/workflows", 400, prefix=wrong)
        await page.post("/ui/data/workflow", 400, name="shop", id="stuck", what="delete")
        await page.post("/ui/data/workflow", 409, name="shop", id="order:1", what="skip")
        await page.post("/ui/data/workflow", 404, name="shop", id="nothing", what="cancel")
        for what in ("retry", "cancel", "skip"):
            await page.post("/ui/data/workflow", 409, name="shop", id="done", what=what)


async def test_metrics_count_open_and_parked_workflows():
    async with two_apis() as (berlin, _):
        await fill(berlin.node.journal, home="berlin")
        found = await samples(berlin)
        assert [found[f'calliope_workflows_{each}{{name="shop"}}'] for each in ("open", "parked")] == [2, 1]


@pytest.mark.slow
async def test_a_card_stays_in_its_place_until_the_retry_has_succeeded(page):
    async def cards():
        parked = (await shop_among_followers(page))["parked"]
        return [(each["process_id"], each["workflow"]["label"]) for each in parked]

    async with (shop := operated.workflows_on(page.journal)).running():
        await operated.park(shop, "b", "a")
        held.add("rate of b")
        await ask(page, "retry", "b")

        async def has_worker():
            return await words(page, "b") == ("retrying", "")

        await until(has_worker)
        assert await cards() == [("b", "retrying"), ("a", "parked")]
        held.clear()
        await reaches(shop, "b", "parked")
        assert await cards() == [("b", "parked"), ("a", "parked")]
        operated.rates["b"] = 1
        await ask(page, "retry", "b")
        await reaches(shop, "b", "succeeded")
        assert await cards() == [("a", "parked")]


@pytest.mark.slow
async def test_without_a_worker_all_views_say_what_was_requested(page):
    async with (shop := operated.workflows_on(page.journal)).running():
        await operated.park(shop, "retry", "skip", "cancel")
    cards = {each["process_id"]: each for each in (await shop_among_followers(page))["parked"]}
    for what in cards:
        await ask(page, what, what)
    for workflow_id in ("skip", "cancel"):
        await ask(page, "retry", workflow_id, 409)
        await page.post(
            "/ui/data/parked", 409, follower="workflow:shop", position=cards[workflow_id]["position"], skip=False
        )
    await ask(page, "cancel", "skip", 409)

    follower, listed = await shop_among_followers(page), await page.get("/ui/data/workflows")
    expected = {
        "retry": ("retrying", "no worker runs"),
        "skip": ("skipping", "it will end as failed; no worker runs"),
        "cancel": ("cancelling", "it will be cancelled; no worker runs"),
    }
    for shown in ([each["workflow"] for each in follower["parked"]], listed["workflows"]):
        assert {each["id"]: (each["label"], each["reason"]) for each in shown} == expected
    assert follower["parked_count"] == listed["names"][0]["parked"] == 0
    operated.rates["retry"] = 1
    async with shop.running():
        for workflow_id, state in {"retry": "succeeded", "skip": "failed", "cancel": "cancelled"}.items():
            await reaches(shop, workflow_id, state)


@pytest.mark.slow
async def test_a_parent_shows_its_children_and_its_last_report(page, monkeypatch):
    async with (shop := operated.workflows_on(page.journal)).running():
        await operated.start_family(shop)
    found = await one(page, "family")
    children = [(each["id"], each["label"]) for each in found["children"]]
    assert children == [("broken", "parked"), ("patient", "waiting"), ("refused", "failed"), ("quick", "succeeded")]
    assert [each["values"] for each in found["reports"]] == [[{"note": operated.HOSTILE}]]
    ends = {each["child"]: (each["outcome"], each["error"]) for each in found["steps"] if each["name"] == "child"}
    assert ends == {
        "quick": ("succeeded", ""),
        "refused": ("failed", "SoldOut: sold out desk"),
        "broken": ("started as priced", ""),
        "patient": ("started as order", ""),
    }

    monkeypatch.setattr(workflow_routes, "WORKFLOWS", 1)
    found = await one(page, "family")
    assert ([each["id"] for each in found["children"]], found["child_count"]) == (["broken"], 4)
    failed = await page.get("/ui/data/workflows", name="shop", parent="family", state="failed")
    assert [each["id"] for each in failed["workflows"]] == ["refused"]


@pytest.mark.slow
async def test_a_failing_step_and_an_unknown_function_are_stalls(page):
    async with (shop := operated.workflows_on(page.journal)).running():
        operated.rates.clear()
        await shop.start("failing", operated.stubborn)
        await shop.start("lost", "unknown")
        await shop.start("healthy", order, "desk")
        await reaches(shop, "failing", "waiting")
        await reaches(shop, "healthy", "waiting")
    async with shop.running():  # the first request finds them in the checkpoint
        follower = await shop_among_followers(page)
        assert follower["stall_counts"] == {"retrying": 1, "unknown function": 1}
        assert [(each["id"], each["reason"]) for each in follower["stalled_workflows"]] == [
            ("lost", "no worker knows its function"),
            ("failing", "waits for retry rate_of"),
        ]
        assert await words(page, "healthy") == ("waiting", "waits for signal Packed")
        await ask(page, "cancel", "lost")
        await ask(page, "cancel", "failing")
        await reaches(shop, "lost", "cancelled")
        await reaches(shop, "failing", "cancelled")
        assert (await shop_among_followers(page))["stall_counts"] == {}
        with pytest.raises(WorkflowFailedError, match="was cancelled"):
            await shop.result("lost")


@pytest.mark.slow
async def test_only_a_skip_ends_a_begun_workflow_whose_function_is_gone(page):
    await fill(page.journal)
    effects.clear()
    async with (shop := Workflows(page.journal, "shop", {"priced": operated.priced})).running():
        assert "no worker knows its function" in (await ask(page, "cancel", "order:1"))["outcome"]
        assert await words(page, "order:1") == ("cancelling", "it will be cancelled; no worker knows its function")
        await ask(page, "skip", "order:1")
        await reaches(shop, "order:1", "failed")
    assert effects == []


async def parent_of_unknown(run: WorkflowRun) -> None:
    await run.child(order, "desk", id="child")


async def test_the_parent_hears_when_an_operator_ends_its_unknown_child():
    async with page_of(allow_changes=True) as page:
        shop = Workflows(page.journal, "shop", {"parent": parent_of_unknown, "order": order}, limits={"order": 1})
        async with shop.running():
            await shop.start("first", order, "lamp")
            await shop.start("parent", parent_of_unknown)
            await reaches(shop, "parent", "waiting")
        async with Workflows(page.journal, "shop", {"priced": operated.priced}).running():
            await ask(page, "cancel", "child")
            await reaches(shop, "child", "cancelled")
        async with shop.running():
            assert "was cancelled" in (await reaches(shop, "parent", "failed")).error


async def compensated_badly(run: WorkflowRun) -> None:
    try:
        await order(run, "desk")
    finally:
        await run.step(operated.rate_of, "nothing")


async def test_a_second_cancellation_promises_nothing():
    async with page_of(allow_changes=True) as page:
        shop = Workflows(page.journal, "shop", {"f": compensated_badly}, attempts=1)
        async with shop.running():
            await shop.start("1", compensated_badly)
            await ask(page, "cancel", "1")
            await reaches(shop, "1", "parked")
            assert "was cancelled before" in (await ask(page, "cancel", "1", 409))["error"]


@pytest.mark.parametrize(("limit", "verb"), [(2, "fill the limit of 2 of"), (Limit(2, per=len), "may fill")])
async def test_a_turn_is_no_stall_until_parked_workflows_fill_the_limit(limit, verb):
    async with page_of() as page, (shop := operated.workflows_on(page.journal, limits={"priced": limit})).running():
        await operated.park(shop, "a")
        held.add("rate of b")
        await shop.start("b", operated.priced, "b")
        await shop.start("c", operated.priced, "c")
        assert (await words(page, "c"))[1].startswith("waits for its turn, under a limit of 2")
        follower = await shop_among_followers(page)
        assert (follower["stall_counts"], follower["filled_limits"]) == ({}, [])
        held.clear()
        await reaches(shop, "b", "parked")
        (sentence,) = (await shop_among_followers(page))["filled_limits"]
        assert f"Parked workflows {verb}" in sentence
        assert "2 parked, 1 waiting" in sentence


async def test_nothing_is_called_unknown_beside_a_worker_that_has_not_noted_its_functions():
    async with page_of() as page, (shop := operated.workflows_on(page.journal)).running():
        await shop.start("lost", "unknown")
        async with announced(page.journal, "workflow", "shop", member="0" * 32) as renew:
            await renew()
            assert await words(page, "lost") == ("running", "waits for a worker")


@for_each_sample("workflow-skills-*.json")
async def test_the_stored_note_of_skills_is_read(sample):
    note = json.loads(sample.read_text())
    async with page_of() as page:
        stored = StoredSnapshot(note["id"], 1, StoredType(*note["type"]), 0, bytes.fromhex(note["payload"]))
        await page.journal.store.save_snapshot(stored)
        found = await skills_of_member(page.journal, "shop", "01234567")
    assert found == Skills(("charge", "order"), has_keys=True, limits=(("charge", 5, False),))


@pytest.mark.slow
async def test_a_search_finds_other_names_full_titles_and_parts_of_ids(page):
    async def found(text, **more):
        answer = await page.get("/ui/data/workflows", name="shop", prefix=text, **more)
        return [f"{each['name']}:{each['id']}" for each in answer["workflows"]]

    await Workflows(page.journal, "a:b").start("invoice-7", "any")
    for workflow_id in ("order-150", "order-3F2504e0-4f89", "reorder-1", "shop:x"):
        await Workflows(page.journal, "shop").start(workflow_id, "any")
    assert await found("invoice-7") == await found("a:b:invoice") == ["a:b:invoice-7"]
    assert await found("shop:order-150") == await found("shop:150") == ["shop:order-150"]
    assert await found("3f25") == await found("3f25", state="running") == ["shop:order-3F2504e0-4f89"]
    assert await found("order-") == ["shop:order-150", "shop:order-3F2504e0-4f89"]
    assert await found("shop:x") == ["shop:shop:x"]
    assert await found("calliope") == await found("3f25", state="failed") == []


@pytest.mark.slow
async def test_the_events_of_workflows_count_for_the_rate(page):
    await fill(page.journal)
    activity = await page.get("/ui/data/activity", hide_own=1)
    assert sum(activity["counts"]) == len(await page.journal.records(prefix="calliope:workflow:").run_collect()) > 0
    await page.journal.event_stream("own", operated.Progress).persist(operated.Progress(""))
    assert (await page.get("/ui/data/activity", hide_own=1))["types"] == [["Progress", 1]]


async def secretive(run: WorkflowRun, name: str) -> None:
    run.report(operated.Progress(name))
    await run.gather(run.child(operated.single, f"sold out {name}", id="child"), run.step(do, f"sold out {name}"))


@pytest.mark.slow
async def test_no_route_shows_the_data_of_a_person_although_the_journal_has_the_keys(tmp_path):
    async with page_of(place=tmp_path / "j.db", keys=tmp_path / "keys.db") as page:
        functions = {"secretive": secretive, "single": operated.single, "priced": operated.priced}
        async with (shop := Workflows(page.journal, "shop", functions, attempts=1)).running():
            await shop.start("1", secretive, "Lovelace", person="7")
            await shop.start("2", operated.priced, "Lovelace", person="7")
            await reaches(shop, "1", "failed")
            await reaches(shop, "2", "parked")
        answers = [await one(page, each) for each in ("1", "child", "2")]
        answers += [await page.get(f"/ui/data/{each}") for each in ("workflows", "followers")]
        assert [each["values"] for each in answers[0]["reports"]] == [None]
        assert "Lovelace" not in json.dumps(answers)


@pytest.mark.slow
async def test_an_operator_at_another_site_sees_no_false_stall_and_can_skip():
    async with two_apis() as (berlin, other):
        home, away = berlin.node.journal, other.node.journal
        async with (shop := operated.workflows_on(home, "berlin")).running():
            await operated.park(shop, "stuck")
            await shop.start("lost", "unknown")

            async def have_arrived():
                states = [each.state async for each in Workflows(away, "shop", home="berlin").all()]
                return states == ["running", "parked"]

            await until(have_arrived)
            lost = await standing_of(away, "shop", "lost")
            assert (lost.reason, lost.stall) == ("no worker runs at this site", None)
            await request(away, "shop", "stuck", "skip", await Staff.of(away, "shop"))
            await request(home, "shop", "lost", "cancel", await Staff.of(home, "shop"))
            await reaches(shop, "stuck", "failed")
            await reaches(shop, "lost", "cancelled")
