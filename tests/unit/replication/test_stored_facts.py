"""The facts that a replica stores about itself are read as they were first written."""

import json
from pathlib import Path
from random import Random
from unittest.mock import AsyncMock

import msgspec
import pytest

from calliope.stores.memory import MemoryStore
from calliope.stores.versioned import LogEntry
from crdts import VersionVector
from replication.core.forks.checksums import Checksums
from replication.core.holdings import Holdings
from replication.core.identity.own_log import OwnLog
from replication.core.members.recalled import Held, decode_held
from replication.core.replica import ReplicaCore
from replication.core.stability import HELD
from replication.keys.log_stretches import STRETCHES, LogStretches
from replication.keys.search_cursor import SEARCH_CURSOR, SearchCursor
from replication.restarts import restores, run_file

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "replica-facts-1.json"
FACTS = {name: bytes.fromhex(fact) for name, fact in json.loads(SAMPLE.read_text()).items()}


def test_the_sizes_of_the_log():
    everything = VersionVector({"anna~1": 9})
    stretches = LogStretches(9, everything)
    stretches.recall(FACTS[STRETCHES])
    assert stretches.forgettable(everything, 9, kept_bytes=300_000) == 4
    assert stretches.forgettable(everything, 9, kept_bytes=300_001) == 0


def test_an_attempt_to_change_the_lock_file(monkeypatch):
    fact = SAMPLE.with_name("lock-attempt-1.txt").read_bytes().strip()
    monkeypatch.setattr(restores, "_changed", lambda seconds: b"%d000000000" % (1798363800 + seconds))
    assert [restores.fits_lock(fact, seconds) for seconds in (0, 30, 61, 90)] == [True, False, True, False]


def test_where_the_search_for_deleted_keys_continues():
    cursor = SearchCursor(MemoryStore())
    cursor.recall(FACTS[SEARCH_CURSOR])
    assert cursor.after == "café/7"


def test_what_the_members_hold():
    assert decode_held(FACTS[HELD]) == {
        "ben": Held(7, VersionVector({"anna~1": 4})),
        "cora": Held(9, VersionVector({"anna~1": 9, "cora~1": 2})),
    }


def test_seams_and_left_logs():
    sample = json.loads(SAMPLE.with_name("forks-1.json").read_text())
    facts = {name: bytes.fromhex(fact) for name, fact in sample.items()}
    seam = LogEntry("till~1", 3, "operations", 4272875273, facts.pop("seam"))
    assert (seam.is_whole, seam.is_seam, len(seam.changes)) == (True, True, 1)
    assert [Checksums(facts, 0).of("till~1", number) for number in (2, 3)] == [7, seam.checksum]
    holdings = Holdings(VersionVector({"anna~1": 2}), VersionVector(), 2)
    assert OwnLog("", "anna~2", holdings, facts, Random(1)).doubted == ["anna~1"]


def test_listed_addresses_and_the_birth_of_the_run_file(monkeypatch):
    sample = json.loads(SAMPLE.with_name("member-facts-1.json").read_text())
    facts = {name: bytes.fromhex(fact) for name, fact in sample.items()}
    facts |= {"members": msgspec.msgpack.encode({"ben": ""}), "fences": msgspec.msgpack.encode({"cora": {}})}
    stored = {"vector": VersionVector(), "floor": VersionVector(), "head": 0, "facts": facts}
    start = {"log_id": "", "fresh_log_id": "anna~1", "random": Random(1), "now": 0.0}
    core = ReplicaCore("anna", addresses=["10.0.0.2:7401", "10.0.0.3:7401"], **stored, **start)
    assert core.member_count == 2
    monkeypatch.setattr(restores, "_changed", lambda _: b"a later time")
    monkeypatch.setattr(run_file, "birth_ns", lambda path: 1798363800000000007 if path.name == "j-node-run" else 1)
    assert [restores.fits_lock(facts["lock_changed"], Path(name)) for name in ("j-node", "copy-node")] == [True, False]


@pytest.mark.anyio
async def test_the_identity_of_the_run_file_and_the_boot_of_a_relaxed_node(monkeypatch):
    sample = json.loads(SAMPLE.with_name("run-facts-1.json").read_text())
    facts = {name: bytes.fromhex(fact) for name, fact in sample.items()}
    births = {"j-node-run": 1798363800000000007, "j": 1798363700000000001, "j-mark": 1798363700000000002}
    monkeypatch.setattr(restores, "_changed", lambda _: b"a later time")
    for other, has_block, fits in [("", True, True), ("", False, False), *((name, True, False) for name in births)]:
        monkeypatch.setattr(run_file, "birth_ns", lambda path, other=other: births[path.name] + (path.name == other))
        monkeypatch.setattr(run_file, "_has_block", lambda _, has_block=has_block: has_block)
        assert restores.fits_lock(facts["lock_changed"], Path("j-node")) == fits

    store = MemoryStore()
    for boot, was_cut in [(b"6f1d0c52-8a3e-4b7f-9d21-5c0e7a4b3f18", False), (b"another boot", True)]:
        store.boot_id = AsyncMock(return_value=boot)
        assert await restores.notice_power_cut(store, facts, has_mark=False) == was_cut
