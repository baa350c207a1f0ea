"""A node of 0.6.0 passes trees and formatted texts on. Types of its application can have the same names."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers.waiting import eventually
from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS

pytestmark = [pytest.mark.soak, pytest.mark.releases("0.6.0")]

BOARD = [{"id": "now", "parent": None, "value": None}, {"id": "paint", "parent": "now", "value": None}]
NOTE = [{"insert": "Buy "}, {"insert": "tea", "attributes": {"bold": True}}]


def test_an_old_node_keeps_both_types_and_passes_them_on_also_in_a_snapshot(site, ledger, old, new):
    def check(node):
        assert (node.do("get", "board", "Tree"), node.do("get", "note", "RichText")) == (BOARD, NOTE)

    site.expected_warnings.append(r"crdts\.(Tree|RichText)")  # the old node says that it cannot read them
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


def run(release: Path, *arguments: object) -> str:
    environment = os.environ | {"PYTHONPATH": str(release)}
    command = [sys.executable, "-P", *map(str, arguments)]
    return subprocess.check_output(command, env=environment, text=True, timeout=PATIENCE_SECONDS)


def test_types_of_an_application_keep_their_names_and_data_also_through_a_hub(site, old, new, tmp_path):
    def add(release: Path, name: str, word: str) -> list[list[str]]:
        options = {"cluster": CLUSTER, "replica_id": name, "secret": secrets[name], "peers": [hub.address]}
        program = Path(__file__).with_name("own_types.py")
        return json.loads(run(release, program, word, tmp_path / f"{name}.db", json.dumps(options)))

    site.expected_warnings.append("unknown CRDT type '(Tree|RichText)'")  # the hub has neither class
    hub = site.hub().start(old)
    hub.do("add_space")
    secrets = {name: hub.do("add_device", name) for name in ("till", "van")}
    add(old, "till", "a")
    hub.restart(new)
    assert add(new, "till", "b") == [["a", "b"]] * 2
    assert add(new, "van", "c") == [["a", "b", "c"]] * 2
    run(new, "-c", "import sys, replication.cli; sys.exit(replication.cli.main())", "verify", tmp_path / "till.db")
    assert add(old, "till", "d") == [["a", "b", "c", "d"]] * 2
