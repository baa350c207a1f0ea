"""`calliope workflows`, and `calliope check` for workflows."""

import json

import anyio
import pytest

from calliope import Journal
from tests.integration.commands.terminal import run
from tests.unit.domain.workflows import operated
from tests.unit.domain.workflows.shops import effects, reaches


def work(action):
    async def main():
        async with Journal.open("j.db") as journal, (shop := operated.workflows_on(journal)).running():
            await action(shop)

    anyio.run(main)


@pytest.fixture(autouse=True)
def _journal(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    work(operated.fill)


def rows(line):
    return [json.loads(each) for each in run(f"{line} --format jsonl").out.splitlines()]


def test_it_lists_workflows_and_steps_and_outside_text_stays_text():
    states = {each["id"]: each["state"] for each in rows("workflows j.db")}
    assert states == {"done": "succeeded", "order:1": "waiting", "stuck": "parked"}
    (parked,) = run("workflows j.db --state parked").out.splitlines()
    assert parked.startswith("shop:stuck  priced  parked  ")
    assert [(each["name"], each["outcome"], each["values"]) for each in rows("workflows j.db --steps shop:done")] == [
        ("start", "single", ["lamp"]),
        ("do", "done", ["lamp done"]),
        ("end", "succeeded", ["lamp done"]),
    ]
    steps = run("workflows j.db --steps shop:stuck", terminals=("out",)).out
    assert "attempt 1 failed" in steps
    assert "\x1b" not in parked + steps


def test_a_worker_carries_out_a_retry_and_a_cancellation():
    assert run("workflows j.db --retry shop:stuck").code == run("workflows j.db --cancel shop:order:1").code == 0
    operated.rates[operated.HOSTILE] = 3

    async def ends(shop):
        await reaches(shop, "stuck", "succeeded")
        await reaches(shop, "order:1", "cancelled")

    work(ends)


def test_what_cannot_be_done_is_refused():
    for options, code, reason in [
        ("--retry shop:done", 1, "is not parked"),
        ("--cancel shop:done", 1, "has already ended"),
        ("--steps shop:nothing", 1, "there is no workflow"),
        ("--cancel done", 1, "NAME:ID"),
        ("--state parked --retry shop:stuck", 2, "cannot be combined"),
        ("--search o --cancel shop:*", 2, "cannot be combined"),
        ("--retry shop:* --cancel shop:*", 2, "cannot be combined"),
        ("--skip shop:order:1", 1, "is not parked"),
        ("--cancel shop:rder*", 1, "names no workflow that can be cancelled"),
        ("--cancel *", 1, "names no workflow"),
        ("--cancel shop:* --state succeeded", 1, "names no workflow"),
    ]:
        ran = run(f"workflows j.db {options}")
        assert (ran.code, reason in ran.err) == (code, True), ran


def test_check_replays_open_workflows_and_runs_no_step():
    effects.clear()
    same = run(f"check j.db {operated.__name__}:workflows_on")
    assert (same.code, same.out) == (0, "this code reads the journal (0 events, 2 open workflows)\n")
    changed = run(f"check j.db {operated.__name__}:changed_workflows_on")
    assert changed.code == 1
    assert "workflow 'order:1' of 'shop' cannot go on: WorkflowCodeError" in changed.out
    assert "this code has no function 'priced'" in changed.out
    assert "priced" not in run(f"check j.db {operated.__name__}:changed_workflows_on --ignore-unknown priced").out
    assert "not checked: 2 open workflows of 'shop'" in run(f"check j.db {operated.__name__}:Packed").out
    assert run("check j.db reprlib:recursive_repr").code == 2
    assert effects == []


def labels():
    return {each["id"]: each["label"] for each in rows("workflows j.db")}


def test_a_star_takes_many_workflows_and_a_state_narrows_them_down():
    work(lambda shop: operated.park(shop, "bill-1", "bill-2", "order:2", "order:3*", "order:3a"))
    assert run("workflows j.db --retry shop:bill-*").out == "2 workflows of shop:bill-* will be retried\n"
    assert run("workflows j.db --skip shop:order:3* --state waiting").code == 1
    assert run("workflows j.db --skip shop:order:3*").out == "shop:order:3* will end as failed\n"
    assert run("workflows j.db --cancel shop:order* --state parked").out.startswith("2 workflows")
    assert labels() == {
        "bill-1": "retrying",
        "bill-2": "retrying",
        "done": "succeeded",
        "order:1": "waiting",
        "order:2": "cancelling",
        "order:3*": "skipping",
        "order:3a": "cancelling",
        "stuck": "parked",
    }


def test_a_skipped_workflow_is_not_retried():
    (position,) = [each["position"] for each in rows("parked j.db")]
    assert run(f"skip j.db {position}").out == "the workflow shop:stuck will end as failed\n"
    assert "(to end as failed)" in run("parked j.db").out
    for line in (f"retry j.db {position}", "workflows j.db --retry shop:stuck", "workflows j.db --cancel shop:stuck"):
        ran = run(line)
        assert (ran.code, "was skipped" in ran.err) == (1, True), ran


def test_it_shows_children_reports_whole_results_and_reasons():
    async def start(shop):
        await operated.start_family(shop)
        await shop.start("wordy", operated.wordy)
        await reaches(shop, "wordy", "waiting")

    work(start)
    assert [each["id"] for each in rows("workflows j.db --children shop:family --state parked")] == ["broken"]
    assert run("workflows j.db --search TIEN").out == "shop:patient  order  waiting  waits for signal Packed\n"
    family, wordy = (run(f"workflows j.db --steps shop:{each}").out for each in ("family", "wordy"))
    assert "child refused  failed  SoldOut: sold out desk" in family
    assert '  report  Progress  {"note":"earlier"}' in family
    assert operated.LONG in wordy
    assert "do  rejected  SoldOut: sold out <b>x</b>" in wordy
    assert "\x1b" not in family + wordy


def test_it_says_when_parked_workflows_fill_a_limit():
    async def main():
        async with Journal.open("j.db") as journal:
            shop = operated.workflows_on(journal, limits={"priced": 1})
            async with shop.running():
                await shop.start("next", operated.priced, "lamp")
                return await anyio.to_thread.run_sync(run, "workflows j.db --state running")

    ran = anyio.run(main)
    assert ran.out == "shop:next  priced  running  waits for its turn, under a limit of 1\n"
    assert ran.err.startswith("Parked workflows fill the limit of 1 of the function priced in shop: 1 parked, 1 wait")


def test_check_needs_the_keys_of_workflows_with_a_person(tmp_path):
    async def start():
        async with Journal.open("secret.db", keys="keys.db") as journal:
            shop = operated.workflows_on(journal)
            async with shop.running():
                await shop.start("1", operated.order, "desk", person="ada")
                await reaches(shop, "1", "waiting")

    anyio.run(start)
    same, changed = (f"check secret.db {operated.__name__}:{each}workflows_on" for each in ("", "changed_"))
    without = run(same)
    assert (without.code, "--keys" in without.out) == (1, True)
    assert run(f"{same} --keys keys.db").out.endswith("1 open workflow)\n")
    assert run(f"{changed} --keys keys.db").code == 1
    left_out = run(f"{changed} --without-keys")
    assert (left_out.code, "not checked: 1 open workflow" in left_out.out) == (0, True)
    assert run(f"{same} --keys keys.db --without-keys").code == 2
    mistyped = run(f"{same} --keys kyes.db")
    assert (mistyped.code != 0, (tmp_path / "kyes.db").exists()) == (True, False), mistyped
