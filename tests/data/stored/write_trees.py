"""Writes `trees-1.json`: a `Tree` and a `RichText`, each with every kind of operation, and with its value."""

import json
from pathlib import Path

from crdts import LWWRegister, RichText, Tree

SAMPLE = Path(__file__).with_name("trees-1.json")


def changed_tree():
    berlin, operations = Tree("berlin"), []
    berlin.use_time(lambda: 1_800_000_000.0)
    operations += [berlin.add("cleared"), berlin.clear(), berlin.add("now"), berlin.add("later")]
    for card in ("paint", "garden", "roof", "gone"):
        operations += [berlin.add(card, "later"), berlin.update(card, LWWRegister, lambda title: title.assign("Do"))]
    operations += [berlin.move("roof", "later", 1), berlin.delete("gone"), berlin.tidy()]
    twin = berlin.copy()  # it gives its node the same position
    operations += [berlin.add("tea", "now"), *berlin.adopt([twin.add("milk", "now")])]
    lisbon = berlin.copy("lisbon")
    operations += [berlin.delete("later"), lisbon.add("between", "now", 1), lisbon.add("seeds", "garden")]
    berlin.merge(lisbon)
    return berlin, [*operations, berlin.move("later", None, 0)]


def changed_text():
    berlin = RichText("berlin")
    berlin.use_time(lambda: 1_800_000_000.0)
    operations = berlin.apply_delta([{"insert": "Buy old "}, {"insert": "tea", "attributes": {"link": "/tea"}}])
    operations += [berlin.mark(4, 7, "bold"), berlin.delete(4, 4), berlin.tidy()]
    lisbon = berlin.copy("lisbon")
    operations += [lisbon.mark(0, 7, "bold"), lisbon.mark(1, 2, "bold", None), berlin.insert(4, "green ")]
    berlin.merge(lisbon)
    return berlin, operations


def samples():
    return {
        type(crdt).__name__: {
            "state": crdt.to_bytes().hex(),
            "operations": [each.to_bytes().hex() for each in operations],
            "value": crdt.value,
        }
        for crdt, operations in (changed_tree(), changed_text())
    }


if __name__ == "__main__":
    SAMPLE.write_text(json.dumps(samples(), indent=1) + "\n")
