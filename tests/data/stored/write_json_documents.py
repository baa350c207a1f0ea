"""Writes `json-documents-1.json`: a `Json` with every kind of operation and cell, and a record with a `Json` field."""

import json
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Annotated, Any

from crdts import Json, ORMap
from replication.records import form
from replication.records.fields import fields_of

SAMPLE = Path(__file__).with_name("json-documents-1.json")

DEFAULTS = {
    "a/b~#": {"": None, "due": date(2027, 1, 4), "raw": b"\0", "ratio": 1.0},
    "notes": "Buy old tea",
    "plugins": ["git", "git", ["spell"]],
    "steps": [{"id": 1, "done": False}, {"id": "two", "notes": "Gone"}, {"id": 3}],
}


@dataclass
class Plan:
    steps: Annotated[list[dict[str, Any]], Json]


def changed_document():
    berlin = Json("berlin")
    berlin.use_time(lambda: 1_800_000_000.0)
    operations = [berlin.set({"cleared": 1}), berlin.clear(), berlin.set(DEFAULTS, text=["notes"])]
    ours, theirs = berlin.value, berlin.value
    ours["notes"], ours["size"] = "Buy tea", {"wide": 1}
    del ours["steps"][1]
    ours["steps"].reverse()
    lisbon = berlin.copy("lisbon")
    theirs["steps"][0]["done"], theirs["steps"][1]["orphan"], theirs["size"] = True, 1, 14
    theirs["plugins"].append("maps")
    operations += [berlin.set(ours), lisbon.set(theirs)]
    berlin.merge(lisbon)
    return berlin, [*operations, berlin.tidy()]


def changed_record():
    record, fields = ORMap("berlin"), fields_of(Plan)
    record.use_time(lambda: 1_800_000_000.0)
    first, second = {"steps": [{"id": 1, "done": False}, {"id": 2}]}, {"steps": [{"id": 3}, {"id": 1, "done": True}]}
    form.insert(fields, record, first)
    form.write(fields, record, first, second, record)
    return record, second


def samples():
    (document, operations), (record, plain) = changed_document(), changed_record()
    return {
        "Json": {
            "state": document.to_bytes().hex(),
            "operations": [each.to_bytes().hex() for each in operations],
            "value": repr(document.value),
        },
        "record": {"state": record.to_bytes().hex(), "value": plain},
    }


if __name__ == "__main__":
    SAMPLE.write_text(json.dumps(samples(), indent=1) + "\n")
