"""`WorkflowSearch`: finds workflows by their state, their parent, and what an operator types of their id."""

from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing
from dataclasses import dataclass

from calliope.domain.reacting.own_streams import name_and_key
from calliope.domain.workflows.operating import children_in, workflow_records
from calliope.domain.workflows.storage.reading import prefix_of, read_summary
from calliope.flow import Source
from calliope.inspection.open_workflows import OpenIds
from calliope.inspection.search import begins_a_stream
from calliope.inspection.workflow_standing import Staff, Standing
from calliope.journal import Journal

OPEN_STATES = ("running", "waiting", "parked")

OPEN = "open"
"""Stands for any of `OPEN_STATES`."""

_READS_AT_ONCE = 16


@dataclass(frozen=True)
class WorkflowSearch:
    """A search. Its empty parts match every workflow.

    Attributes:
        name: the name of their `Workflows`.
        state: their state, or `OPEN`.
        text: the beginning of an id, or of `NAME:ID`. If no id begins so, any part of an id, in upper or lower case.
        parent: with a name, the id of their parent.
        is_literal: whether the text can only be the beginning of an id. A request for many workflows must not guess.
    """

    name: str = ""
    state: str = ""
    text: str = ""
    parent: str = ""
    is_literal: bool = False

    def checked(
        self, journal: Journal, by_name: Mapping[str, OpenIds], after: str = ""
    ) -> Source[tuple[str, Standing | None]]:
        """Yield the id of each stream that is checked, in order, with its workflow if that matches.

        No index knows states or parts of ids. So a caller can stop at any stream, and continue `after` it.
        """
        staffs: dict[str, Staff] = {}

        async def read(candidate: tuple[str, bool]) -> tuple[str, Standing | None]:
            stream_id, may_match = candidate
            if not may_match or (summary := await read_summary(journal, stream_id)) is None:
                return stream_id, None
            name, workflow_id = name_and_key(stream_id)
            found = await staffs[name].standing(workflow_id, summary)
            state = found.status.state
            return stream_id, found if self.state in ("", state, OPEN if state in OPEN_STATES else "") else None

        async def candidates() -> AsyncIterator[tuple[str, bool]]:
            names = sorted([each for each in by_name if self.name in ("", each)], key=prefix_of)
            starts = {name: await self._starts(journal, name) for name in names}
            part = "" if self.is_literal or any(starts.values()) else self.text
            for name in names:
                staffs[name] = await Staff.of(journal, name)
                wanted = part.removeprefix(f"{name}:").casefold()
                for start in [prefix_of(name)] if part else starts[name]:
                    async with aclosing(aiter(await self._streams(journal, by_name[name], start, after))) as ids:
                        async for stream_id in ids:
                            yield stream_id, wanted in name_and_key(stream_id)[1].casefold()

        return Source.defer(candidates).map_async(read, parallelism=_READS_AT_ONCE)

    async def _starts(self, journal: Journal, name: str) -> list[str]:
        """Return the readings of the text with which some stream ids of a name begin. None includes another."""
        texts = {self.text} if self.is_literal else {self.text, self.text.removeprefix(f"{name}:")}
        starts = sorted([prefix_of(name) + each for each in texts])
        found = [each for each in starts if await begins_a_stream(journal, each, "")]
        return found[:1] if found and found[-1].startswith(found[0]) else found

    async def _streams(self, journal: Journal, known: OpenIds, start: str, after: str) -> Source[str]:
        if self.parent:
            ids = set(children_in(await workflow_records(journal, self.name, self.parent)))
        elif self.state in (OPEN, *OPEN_STATES):  # ended workflows, however many, must not hide these
            ids = known.parked if self.state == "parked" else known.open
        else:
            return journal.streams(start, after).map(lambda each: each.stream_id)
        streams = map(prefix_of(name_and_key(start)[0]).__add__, ids)
        return Source.from_iterable(sorted([each for each in streams if each.startswith(start) and each > after]))
