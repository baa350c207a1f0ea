"""Writes `thorough-tidying-1.json`: CRDTs whose last operation is a thorough `tidy`."""

import json
from pathlib import Path

from crdts import BoundedCounter, Text

SAMPLE = Path(__file__).with_name("thorough-tidying-1.json")


def changed_crdts():
    """Yield each CRDT with all of its operations."""
    note = Text("berlin")
    yield note, [note.insert(0, "buy old tea"), note.delete(4, 4), note.tidy()]
    stock = BoundedCounter("berlin")
    yield stock, [*(stock.increment(2) for _ in range(17)), stock.decrement(1), stock.tidy()]


if __name__ == "__main__":
    samples = {
        type(crdt).__name__: {"state": crdt.to_bytes().hex(), "operations": [each.to_bytes().hex() for each in changes]}
        for crdt, changes in changed_crdts()
    }
    SAMPLE.write_text(json.dumps(samples, indent=1) + "\n")
