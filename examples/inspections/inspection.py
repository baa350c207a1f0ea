"""The record that tablets and the hub share."""

from dataclasses import dataclass, field
from datetime import date
from typing import Annotated

from crdts import PNCounter, Text
from replication.records import Collection, File, Records


@dataclass
class Inspection:
    site: str
    due: date
    status: str = "open"  # no enum: a later version can add values, and old tablets still read the record
    checklist: dict[str, bool] = field(default_factory=dict)
    notes: Annotated[str, Text] = ""
    minutes: Annotated[int, PNCounter] = 0
    photos: list[File] = field(default_factory=list)


async def inspections_in(records: Records) -> Collection[Inspection]:
    return await records.collection("inspections", Inspection, indexes=[("status", "due")])
