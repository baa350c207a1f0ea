"""The facts that a replica stores about itself are read as release 0.2.4 wrote them."""

import json
from pathlib import Path

from crdts import VersionVector
from replication.core.members.recalled import Held, decode_held
from replication.core.stability import HELD
from replication.keys.log_stretches import STRETCHES, LogStretches

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "replica-facts-1.json"
FACTS = {name: bytes.fromhex(fact) for name, fact in json.loads(SAMPLE.read_text()).items()}


def test_the_sizes_of_the_log():
    everything = VersionVector({"anna~1": 9})
    stretches = LogStretches(9, everything)
    stretches.recall(FACTS[STRETCHES])
    assert stretches.forgettable(everything, 9, kept_bytes=300_000) == 4
    assert stretches.forgettable(everything, 9, kept_bytes=300_001) == 0


def test_what_the_members_hold():
    assert decode_held(FACTS[HELD]) == {
        "ben": Held(7, VersionVector({"anna~1": 4})),
        "cora": Held(9, VersionVector({"anna~1": 9, "cora~1": 2})),
    }
