"""`Staff`: tells why a workflow stands still, from its summary and from what the running workers can do.

The web page and the commands take their words from here, so that they all say the same.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Literal

import msgspec

from calliope.domain.reacting.crew import skills_of
from calliope.domain.reacting.workers import living_members
from calliope.domain.workflows.core.history import Summary
from calliope.domain.workflows.operating import status_of
from calliope.domain.workflows.status import WorkflowStatus
from calliope.domain.workflows.storage.skills import Skills, skills_of_member
from calliope.domain.workflows.storage.writing import WorkflowStreams
from calliope.journal import Journal

type StallKind = Literal["retrying", "unknown function"]


@dataclass(frozen=True)
class Standing:
    """A workflow as an operator sees it.

    Attributes:
        status: what its stream says.
        label: its state; but "retrying", "cancelling" or "skipping" until a worker has carried out such a request.
        reason: what it waits for, or how it will end, in words. It may be empty.
        stall: "retrying": an attempt of a step has failed, and the step goes on. "unknown function": it is ready, but
            no running worker has its function and its keys.
        has_begun: whether a worker has run it.
    """

    status: WorkflowStatus
    label: str
    reason: str
    stall: StallKind | None
    has_begun: bool

    def as_one(self) -> dict[str, Any]:
        """Return the fields of the status and of the standing together, as plain data."""
        plain: dict[str, Any] = msgspec.to_builtins(self)
        return {**plain.pop("status"), **plain}


class Staff:
    """The running workers of the workflows of one name. Make it with `of`.

    Args:
        journal: the journal.
        name: the name of the workflows.
        members: the names of the workers.
        skills: those of each crew; None if a worker has not noted them, so that nothing can be ruled out.
    """

    def __init__(self, journal: Journal, name: str, members: Iterable[str], skills: list[Skills] | None) -> None:
        self._journal, self._name, self._members, self._skills = journal, name, set(members), skills
        self._now = journal.now()

    @classmethod
    async def of(cls, journal: Journal, name: str) -> Staff:
        """Read which workers run now."""
        members = await living_members(journal, "workflow", name)
        noted = [await skills_of_member(journal, name, crew) for crew in set(map(skills_of, members))]
        skills = [each for each in noted if each is not None]
        return cls(journal, name, members, skills if len(skills) == len(noted) else None)

    @property
    def has_limits(self) -> bool:
        """Whether a worker has a limit."""
        return any(each.limits for each in self._skills or ())

    async def standing(self, workflow_id: str, summary: Summary) -> Standing:
        """Return how a workflow stands."""
        status = await status_of(self._journal, self._name, workflow_id, summary)
        if status.state not in ("running", "waiting", "parked"):
            return Standing(status, status.state, "", None, summary.is_under_way)
        label, fate = _requested(summary) or (status.state, "")
        waits = self._obstacle(summary) or (f"waits for {', '.join(status.waits_for)}" if status.waits_for else "")
        return Standing(
            status, label, "; ".join(filter(None, [fate, waits])), self.stall(summary), summary.is_under_way
        )

    def stall(self, summary: Summary) -> StallKind | None:
        """Return why an open workflow that is not parked makes no progress, if that is a fault."""
        if summary.parked is not None or summary.request == "skip":
            return None
        if self._is_ready(summary) and self.lack(summary):
            return "unknown function"
        return "retrying" if summary.error and not summary.is_called_off else None

    def lack(self, summary: Summary) -> str:
        """Return what all running workers lack to run a workflow. Empty: one can run it, or that is not known."""
        if not self._skills:
            return ""
        if not (able := [each for each in self._skills if summary.start.function_name in each.functions]):
            return "no worker knows its function"
        if summary.start.key_id is not None and not any(each.has_keys for each in able):
            return "no worker with its function has the keys"
        return ""

    def filled_limits(self, summaries: Mapping[str, Summary]) -> list[str]:
        """Return a sentence for each limit whose places parked workflows hold, while others wait for their turn."""
        parked, waiting = Counter[str](), Counter[str]()
        for summary in summaries.values() if self.has_limits else ():
            parked[summary.start.function_name] += summary.parked is not None
            waiting[summary.start.function_name] += _is_in_line(summary)
        found = []
        for function in sorted(+waiting):
            count, has_groups = self._limit(function) or (0, False)
            if 0 < count <= parked[function]:
                # Only the program's code knows the groups.
                verb, scope = ("may fill", " for a group") if has_groups else ("fill", "")
                found.append(
                    f"Parked workflows {verb} the limit of {count:,}{scope} of the function {function} in"
                    f" {self._name}: {parked[function]:,} parked, {waiting[function]:,} waiting for their turn. Retry,"
                    " cancel or skip the parked ones."
                )
        return found

    def _is_ready(self, summary: Summary) -> bool:
        if summary.owner is not None:
            return summary.owner not in self._members
        rest = summary.rest
        return summary.has_news or rest is None or (rest.due is not None and rest.due <= self._now)

    def _obstacle(self, summary: Summary) -> str:
        """Return why no worker runs a workflow that is ready; empty if it is not ready."""
        if not self._is_ready(summary):
            return ""
        if not self._members:  # the workers of another site are not in this journal
            return "no worker runs at this site" if summary.is_replicated else "no worker runs"
        if summary.request != "skip" and (lack := self.lack(summary)):
            return lack
        if _is_in_line(summary) and (limit := self._limit(summary.start.function_name)):
            return f"waits for its turn, under a limit of {limit[0]:,}{' for each group' * limit[1]}"
        return "waits for a worker"

    def _limit(self, function: str) -> tuple[int, bool] | None:
        """Return the widest limit of the workers with a function, because that one lets a workflow begin."""
        limits = [
            next(((count, has_groups) for name, count, has_groups in each.limits if name == function), None)
            for each in self._skills or ()
            if function in each.functions
        ]
        return None if None in limits else max(filter(None, limits), default=None)


async def standing_of(journal: Journal, name: str, workflow_id: str) -> Standing:
    """Return how one workflow stands, or raise `UnknownWorkflowError`."""
    summary = await WorkflowStreams(journal, name).summary(workflow_id)
    return await (await Staff.of(journal, name)).standing(workflow_id, summary)


def _is_in_line(summary: Summary) -> bool:
    return not (summary.is_under_way or summary.is_called_off)


def _requested(summary: Summary) -> tuple[str, str] | None:
    if summary.request == "skip" and summary.is_under_way:
        return "skipping", "it will end as failed"
    if summary.is_called_off:  # a skip before the first run follows a cancellation; see `workflow_requests.py`
        return "cancelling", "it will be cancelled"
    # The error is gone when the step has its outcome, and the workflow then runs like any other.
    return ("retrying", "") if summary.request == "retry" and summary.error else None
