"""Play a script with the type inside an `ORMap`."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from random import Random
from typing import Any

from crdts.maps.or_map import ORMap
from crdts.support.detaching import detached
from crdts.testing import rules
from crdts.testing.command import Command
from crdts.testing.scripts.routes import Routes
from crdts.testing.scripts.script import Call, Script
from crdts.testing.scripts.stage import Stage
from crdts.testing.scripts.subject import Subject, refuses_maps
from crdts.testing.story import Discrepancy

KEY = "key"


@dataclass(frozen=True)
class Together:
    """A function for `ORMap.update` that runs several commands, and skips those that are refused."""

    commands: Sequence[Command]
    refusals: tuple[type[Exception], ...]

    def __call__(self, value: Any) -> None:
        """Run the commands on a CRDT."""
        for command in self.commands:
            with suppress(*self.refusals):
                Command(command.method, detached(command.args))(value)

    def __repr__(self) -> str:
        return f"({'; '.join(map(str, self.commands))})"


def check_in_map(subject: Subject, script: Script, random: Random | None) -> None:
    """Check that maps converge if consecutive calls of a writer are one update, and `clear` removes the key."""
    # Shared dots can break a tie the other way, so a command that was drawn for one value may not fit.
    refusals = (*subject.refusals, LookupError, ValueError) if subject.depends_on_replica else subject.refusals
    calls: list[Call] = []
    for group in _updates(script):
        if _removes(group[0]):
            command = Command("remove", (KEY,))
        else:
            command = Command("update", (KEY, subject.crdt_type, Together([call.command for call in group], refusals)))
        calls.append(group[0]._replace(command=command))
    stage = Stage(replace(subject, crdt_type=ORMap, specification=None), tuple(calls))
    stage.can_fold = subject.can_fold  # the folding of the map itself is not under test
    stage.story.add("each replica is an ORMap")
    stage.story.special_rule = rules.RESET if any(map(_removes, script)) else rules.IN_MAP
    try:
        stage.play()
        Routes(stage, random).check()
    except Discrepancy as discrepancy:
        if not refuses_maps(discrepancy):
            raise


def _updates(script: Script) -> list[list[Call]]:
    groups: list[list[Call]] = []
    for call in script:
        last = groups[-1][-1] if groups else None
        if last and last.writer == call.writer and not (call.hears or _removes(call) or _removes(last)):
            groups[-1].append(call)
        else:
            groups.append([call])
    return groups


def _removes(call: Call) -> bool:
    return call.command.method == "clear"
