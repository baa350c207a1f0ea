"""Nodes of two releases agree about which elements are one, and about trees and formatted texts."""

import json
import os
import subprocess
import sys
from decimal import Decimal
from pathlib import Path

import pytest

from tests.helpers.waiting import eventually
from tests.integration.releases.driver import LAST_RELEASE

pytestmark = pytest.mark.slow

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "noted-numbers-1.json"

READ = """
import sys, crdts
from enum import Enum, auto
@crdts.storable
class Role(Enum): OWNER = auto(); ADMIN = auto(); GUEST = auto()
items = crdts.RGA.from_bytes(bytes.fromhex(sys.argv[1]), "reader")
print(items.value)
"""


def test_the_stored_sample_keeps_its_types_and_its_member_although_the_enum_has_changed(new):
    command = [sys.executable, "-c", READ, json.loads(SAMPLE.read_text())["RGA"]]
    assert subprocess.check_output(command, cwd=new, text=True) == "[True, 2.0, -0.0, (False, 1.0), <Role.GUEST: 3>]\n"


def test_nodes_of_both_releases_have_equal_keys(site, old, new):
    berlin = site.node("berlin").start(old)
    lisbon = site.node("lisbon", peers=[berlin]).start(new)
    berlin.do("update", "sizes", "ORSet", "update", [Decimal(1), 2, 3], replicas=2)
    berlin.do("update", "stock", "LWWMap", "assign", Decimal("1.5"), "old", replicas=2)
    lisbon.do("update", "sizes", "ORSet", "remove", True)
    lisbon.do("update", "sizes", "ORSet", "add", Decimal(2))
    lisbon.do("update", "stock", "LWWMap", "assign", 1.5, "new")
    lisbon.do("update", "ticks", "RGA", "extend", [True, 2.0, False], replicas=2)
    berlin.do("update", "ticks", "RGA", "move", 0, 2, replicas=2)

    def check():
        for node in (berlin, lisbon):
            assert node.do("get", "sizes", "ORSet") == [2, 3]
            assert node.do("get", "stock", "LWWMap") == {1.5: "new"}
            assert node.do("get", "ticks", "RGA") == [2.0, False, True]

    eventually(check)
    berlin.restart(new)
    assert repr(berlin.do("get", "ticks", "RGA")) == "[2.0, False, True]"


TWINS = """
import sys, crdts
from decimal import Decimal
for crdt_type in (crdts.ORSet, crdts.RWSet, crdts.TwoPhaseSet, crdts.LWWMap):
    here, there, third = map(crdt_type, "abc")
    put = (lambda to, key: to.assign(key, to.replica_id)) if crdt_type is crdts.LWWMap else crdt_type.add
    put(here, 1), here.remove(2)
    for operation in (put(there, Decimal(1)), put(there, Decimal(2))):
        here.apply(operation)
    third.merge(here)
    third.stabilize(third.version)
    print(here.to_bytes().hex(), third.to_bytes().hex())
"""


@pytest.mark.releases("0.3.0", LAST_RELEASE)
def test_both_releases_store_the_same_for_equal_values_of_different_forms(old, new):
    seeded = os.environ | {"PYTHONHASHSEED": "1"}  # in both releases, it decides the order of a map's entries
    stored = [subprocess.check_output([sys.executable, "-c", TWINS], cwd=release, env=seeded) for release in (old, new)]
    assert stored[0] == stored[1]


BOARD = [{"id": "now", "parent": None, "value": None}, {"id": "paint", "parent": "now", "value": None}]
NOTE = [{"insert": "Buy "}, {"insert": "tea", "attributes": {"bold": True}}]


@pytest.mark.soak
def test_an_old_node_keeps_trees_and_formatted_texts_and_passes_them_on_also_in_a_snapshot(site, ledger, old, new):
    def check(node):
        assert (node.do("get", "board", "Tree"), node.do("get", "note", "RichText")) == (BOARD, NOTE)

    relay = site.node("relay").start(old)
    berlin = site.node("berlin", peers=[relay]).start(new)
    for node in ("paint", "now"):
        berlin.do("update", "board", "Tree", "add", node)
    berlin.do("update", "board", "Tree", "move", "paint", "now")
    berlin.do("update", "note", "RichText", "apply_delta", NOTE, replicas=2)
    ledger.fill_log(relay)
    relay.compact()
    berlin.stop()
    relay.restart(old)

    lisbon = site.node("lisbon", peers=[relay]).start(new)
    eventually(lambda: check(lisbon))
    lisbon.stop()
    relay.restart(new)
    check(relay)
