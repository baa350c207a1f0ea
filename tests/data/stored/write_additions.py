"""Writes `additions-1.json`: the CRDT operations that 0.2.4 added to format 1. Its mark file is kept."""

import json
from pathlib import Path

from crdts import RGA, BoundedCounter, LWWMap, ORList

SAMPLE = Path(__file__).with_name("additions-1.json")


def changed_crdts():
    """Yield each CRDT with all of its operations."""
    letters = RGA("berlin")
    yield letters, [letters.append("a"), letters.append("b"), letters.move(0, 1)]
    tasks = ORList("berlin")
    added = [tasks.append(LWWMap, lambda task, title=title: task.assign("title", title)) for title in "abc"]
    done = tasks.update(0, LWWMap, lambda task: task.assign("done", True))
    yield tasks, [*added, done, tasks.delete(1), tasks.move(0, 1)]
    stock, delivered = BoundedCounter("berlin"), BoundedCounter("oslo").increment(5)
    stock.apply(delivered)
    yield stock, [delivered, *stock.take_over("oslo"), stock.decrement(2)]


if __name__ == "__main__":
    samples = {
        type(crdt).__name__: {"state": crdt.to_bytes().hex(), "operations": [each.to_bytes().hex() for each in changes]}
        for crdt, changes in changed_crdts()
    }
    SAMPLE.write_text(json.dumps(json.loads(SAMPLE.read_text()) | samples, indent=1) + "\n")
