"""An application of 0.6.0 could name its own types `Tree` and `RichText`. They keep their data after an upgrade."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.releases.driver import CLUSTER, PATIENCE_SECONDS

pytestmark = [pytest.mark.soak, pytest.mark.releases("0.6.0")]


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
