"""Reads the ledger of one run of a worker, while it grows. All times are of `time.monotonic`, which processes share."""

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from tests.integration.fleets.worker import Part


class Answer(NamedTuple):
    """How one attempt has ended: "acknowledged", "conflict", "refused" (nothing was written) or "unknown"."""

    outcome: str
    time: float
    places: list[list[int]] | None
    error: str


@dataclass
class Write:
    """A call with its repetitions. Without parts, it saves a snapshot.

    Attributes:
        tag, after: its condition, which is that no event after this position has this tag.
        answers: one for each attempt. If the worker was killed, the last attempt has none.
    """

    name: str
    worker: str
    began: float
    parts: list[Part]
    tag: str | None
    after: int | None
    answers: list[Answer] = field(default_factory=list)

    @property
    def outcome(self) -> str:
        """The outcome of the last attempt that has ended."""
        return self.answers[-1].outcome if self.answers else "unknown"


class Sighting(NamedTuple):
    """An event that a live reader got."""

    position: int
    name: str
    index: int
    time: float


class Notes:
    """What a ledger has said until the last call of `read_on`.

    Attributes:
        code: the file from which the worker has imported `calliope`.
        acknowledged_since: when the newest acknowledged write of events began.
        readings: what each live query has yielded. Each begins at the first event.
        deleted: the streams that the worker has begun to delete.
    """

    def __init__(self, worker: str, path: Path) -> None:
        self.worker, self.path = worker, path
        self.code = ""
        self.acknowledged_since = 0.0
        self.writes: dict[str, Write] = {}
        self.readings: list[list[Sighting]] = [[]]
        self.deleted: set[str] = set()
        self.logged: list[tuple[float, str]] = []
        self._offset = 0
        path.touch()

    def read_on(self) -> None:
        with self.path.open("rb") as file:
            file.seek(self._offset)
            *lines, _unfinished = file.read().split(b"\n")
        for line in lines:
            self._offset += len(line) + 1
            self._add(**json.loads(line))

    def _add(self, kind: str, time: float, **facts) -> None:
        match kind:
            case "started":
                self.code = facts["code"]
            case "began":
                facts["parts"] = [Part(*each) for each in facts["parts"]]
                self.writes[facts["name"]] = Write(worker=self.worker, began=time, **facts)
            case "ended":
                write = self.writes[facts.pop("name")]
                write.answers.append(Answer(time=time, **facts))
                if write.outcome == "acknowledged" and write.parts:
                    self.acknowledged_since = max(self.acknowledged_since, write.began)
            case "reading":
                self.readings.append([])
            case "saw":
                self.readings[-1].append(Sighting(time=time, **facts))
            case "deleting":
                self.deleted.add(facts["stream_id"])
            case "logged":
                self.logged.append((time, facts["text"]))
