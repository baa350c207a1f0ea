"""Random years of the billing system in `billing_worker.py`, judged by what its provider has seen.

A story has three parts. Workers are stopped or killed in each, and answers get lost.

1. Releases and rollbacks. Either the last release of Calliope takes turns with this one, or a step gets another text.
   Both together would be unfair: 0.15.0 does not note which steps have begun.
2. A restore, or a `take_over` from a home that went on alone. The code stays, because the notes are lost too.
3. A last worker, which must end all workflows.

A workflow is cancelled at any moment at which the last release will not get it again.
"""

import json
import os
import shutil
import subprocess
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, replace
from pathlib import Path
from random import Random

from tests.integration.releases.billing_worker import (
    INVOICES_AT_ONCE,
    PARALLELISM,
    RUNS,
    WIDTH,
    Code,
    Shift,
    is_invoice,
)


class Machine:
    """A process with one release of Calliope."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def begin(self, shift: Shift) -> None:
        print(json.dumps(asdict(shift)), file=self._process.stdin, flush=True)

    def report(self) -> dict:
        line = self._process.stdout.readline()
        assert line, "the worker has ended; see its output"
        return json.loads(line)


@contextmanager
def machine_with(release: Path) -> Iterator[Machine]:
    command = [sys.executable, "-P", Path(__file__).with_name("billing_worker.py")]
    environment = os.environ | {"PYTHONPATH": str(release), "PYTHONDONTWRITEBYTECODE": ""}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=environment, text=True, **pipes) as process:
        try:
            yield Machine(process)
        finally:
            process.kill()


class Story:
    """One story.

    Args:
        seed: decides all but the timing.
        folder: an empty one.
        new: the release under test.
        old: the release that takes turns with it; None: a step gets another text instead.
        has_home: whether two nodes replicate the workflows.
    """

    def __init__(self, seed: int, folder: Path, new: Machine, old: Machine | None, *, has_home: bool) -> None:
        self._dice, self._folder, self._new, self._old = Random(seed), folder / "live", new, old
        self._home = "a" if has_home else None
        self._ledger: list[dict] = []
        self._folder.mkdir(parents=True)

    def faults(self, patience_seconds: float = 90) -> list[str]:
        """Tell the story, and return what has gone wrong."""
        dice, code = self._dice, Code()
        for turn in range(5):
            text = code.text if self._old else dice.choice(["Thank you", "Thanks"])
            compares = code.compares and (self._old is not None or turn < 2 or dice.random() < 0.6)
            code = Code(text, compares, dice.random() < 0.5, dice.choice([None, 2, 8]), dice.random() < 0.5)
            self._release(code, turn)
        code = replace(code, compares=self._old is not None, has_patch=True, reports=True)
        self._work(self._new, self._shift(code, may_cancel=True))
        self._lose(self._shift(code, may_cancel=False))
        last = replace(self._shift(code, may_cancel=True), steps=None, patience_seconds=patience_seconds)
        return sorted(self._judged(self._work(self._new, last)))

    def _shift(self, code: Code, *, may_cancel: bool) -> Shift:
        dice = self._dice
        steps = dice.randint(3, 14)
        cancels = {each: dice.randrange(steps) for each in RUNS if may_cancel and dice.random() < 0.2}
        return Shift(str(self._folder), dice.randrange(10**6), code, steps, dice.random() < 0.6, cancels, self._home)

    def _work(self, machine: Machine, shift: Shift) -> dict:
        machine.begin(shift)
        self._ledger += (report := machine.report())["ledger"]
        return report

    def _release(self, code: Code, turn: int) -> None:
        shift = self._shift(code, may_cancel=self._old is None and turn > 1)
        if self._old is None:
            self._work(self._new, shift)
            return
        machines = self._dice.sample([self._old, self._new], 2)
        if turn % 2:  # a rolling deployment: both share the journal
            machines[1].begin(replace(shift, has_node=False))
        self._work(machines[0], shift)
        self._ledger += machines[1].report()["ledger"] if turn % 2 else []

    def _lose(self, shift: Shift) -> None:
        if self._home is not None:
            self._home = "b"
            self._work(self._new, replace(shift, home="b", moves=True))
            return
        backup = shutil.copytree(self._folder, self._folder.with_name("backup"))
        for entry in self._work(self._new, shift)["ledger"]:
            entry["is_lost"] = True
        shutil.rmtree(self._folder)
        backup.rename(self._folder)

    def _judged(self, report: dict) -> Iterator[str]:
        statuses = report["statuses"]
        for each in statuses:
            if each["state"] not in ("succeeded", "cancelled"):
                yield f"not ended: {each['id']} is {each['state']}: {each['error']}"
            elif each["state"] == "succeeded" and report["done"].get(each["id"], WIDTH) != WIDTH:
                yield from [f"wrong report: {each['id']}"] * (each["id"] != "plain")
        yield from self._changed_keys()
        yield from self._late_work()
        yield from self._abandoned(statuses)

    def _changed_keys(self) -> Iterator[str]:
        keys, effects = defaultdict(set), defaultdict(set)
        for each in [each for each in self._ledger if "key" in each]:
            keys[each["action"], each["order"]].add((each["provider"], each["key"]))
            effects[each["key"]].add((each["action"], each["order"]))
        yield from [f"two keys: {effect}" for effect, found in keys.items() if len(found) > 1]
        yield from [f"one key for two effects: {sorted(found)}" for found in effects.values() if len(found) > 1]

    def _late_work(self) -> Iterator[str]:
        """Only work that was noted may begin after a cancellation. Under 0.15.0, all may have begun."""
        cancelled, begun, late = set(), set(), Counter()
        for each in self._ledger if self._old is None else ():
            action, order = each["action"], each["order"]
            if action == "cancel":
                cancelled.add(order)
            elif not cancelled and each["invoices"] > INVOICES_AT_ONCE:
                yield f"beyond the limit: {order}"
            elif action != "refund" and not is_invoice(order) and (action, order) not in begun:
                late[order.split()[0]] += order.split()[0] in cancelled
            begun.add((action, order))
        # The ledger cannot see which steps were noted. `release_stories.py` of the unit tests checks that exactly.
        yield from [
            f"work after a cancellation: {count} in {run}" for run, count in late.items() if count > 2 * PARALLELISM
        ]

    def _abandoned(self, statuses: list[dict]) -> Iterator[str]:
        reported = {each["parent"] or each["id"] for each in statuses if "may have had" in (each["error"] or "")}
        charged = {each["order"] for each in self._ledger if each["action"] == "charge" and not each.get("is_lost")}
        settled = {each["order"] for each in self._ledger if each["action"] in ("deliver", "refund")}
        yield from [f"abandoned: {order}" for order in charged - settled if order.split()[0] not in reported]
