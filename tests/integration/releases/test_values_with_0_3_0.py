"""A node of 0.3.0 reads numbers with notes, and agrees about which elements are one."""

import json
import os
import subprocess
import sys
from decimal import Decimal
from pathlib import Path

import pytest

from tests.helpers.waiting import eventually

pytestmark = pytest.mark.releases("0.3.0")

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "noted-numbers-1.json"

READ = """
import sys, crdts
from enum import Enum, auto
@crdts.storable
class Role(Enum): {members}
items = crdts.RGA.from_bytes(bytes.fromhex(sys.argv[1]), "reader")
print(crdts.__file__, items.value, sep="\\n")
"""


def read(release, names):
    program = READ.format(members="; ".join(f"{name} = auto()" for name in names.split()))
    command = [sys.executable, "-c", program, json.loads(SAMPLE.read_text())["RGA"]]
    source, shown = subprocess.check_output(command, cwd=release, text=True).splitlines()
    assert source.startswith(str(release))
    return shown


@pytest.mark.slow
def test_both_releases_read_the_stored_sample(old, new):
    assert read(new, "OWNER ADMIN GUEST") == "[True, 2.0, -0.0, (False, 1.0), <Role.GUEST: 3>]"
    assert read(old, "ADMIN GUEST") == "[Decimal('1'), Decimal('2'), Decimal('-0'), (False, 1.0), <Role.GUEST: 2>]"


@pytest.mark.slow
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


@pytest.mark.slow
def test_both_releases_store_the_same_for_equal_values_of_different_forms(old, new):
    seeded = os.environ | {"PYTHONHASHSEED": "1"}  # in both releases, it decides the order of a map's entries
    stored = [subprocess.check_output([sys.executable, "-c", TWINS], cwd=release, env=seeded) for release in (old, new)]
    assert stored[0] == stored[1]
