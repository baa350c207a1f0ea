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
