"""Writes `atomic-values-1.json`: a `Json` with atomic values, and a record with tuples in a `Json` field."""

import json
from dataclasses import dataclass
from datetime import date
from pathlib import Path
from typing import Annotated

from crdts import Json, ORMap
from replication.records import form
from replication.records.fields import fields_of

SAMPLE = Path(__file__).with_name("atomic-values-1.json")


@dataclass
class Route:
    stops: Annotated[list[tuple[str, float]], Json]


def samples():
    document = Json("berlin")
    first = {"period": {"from": date(2027, 1, 4), "days": [True, 1.0]}, "selection": ["a"], "window": [800, 600]}
    operations = [
        document.set(first, atomic=["period", "selection"]),
        document.set(first | {"selection": None, "window": [1024, 768]}, atomic=["window"]),
    ]
    record, plain = ORMap("berlin"), {"stops": [["depot", 0.0], ["mill", 2.5]]}
    form.insert(fields_of(Route), record, plain)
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
