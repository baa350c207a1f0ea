"""Large data is divided into messages. Each release reads and completes what the other has written."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.helpers import nats
from tests.integration.releases.driver import LAST_RELEASE, PATIENCE_SECONDS, THIS_RELEASE
from tests.integration.releases.nats_large_data import KILLED

pytestmark = pytest.mark.soak


def play(release: Path, url: str, story: str, turn: int = 0, *, status: int = 0) -> None:
    command = [sys.executable, "-P", Path(__file__).with_name("nats_large_data.py"), url, story, str(turn)]
    paths = os.pathsep.join(map(str, [release, THIS_RELEASE]))  # the second is for `tests`
    environment = os.environ | {"PYTHONPATH": paths}
    done = subprocess.run(command, env=environment, capture_output=True, timeout=PATIENCE_SECONDS, check=False)
    assert done.returncode == status, done.stderr.decode()[-2_000:]


def test_they_take_turns_on_one_journal(releases):
    first, second = releases
    with nats.own_server() as server:
        url = f"{server.url}/shop"
        play(first, url, "take_turn", 0)
        play(second, url, "take_turn", 1)
        play(first, url, "read", 2)


@pytest.mark.releases("0.11.0", LAST_RELEASE)  # 0.11.0 has left parts of another size
@pytest.mark.parametrize("what", ["events", "state"])
def test_one_completes_the_write_during_which_the_other_was_killed(releases, what):
    first, second = releases
    with nats.own_server() as server:
        url = f"{server.url}/shop"
        play(first, url, f"half_of_{what}", status=KILLED)
        play(second, url, f"whole_{what}")
        play(first, url, f"whole_{what}")


def test_it_reads_what_this_release_has_written_behind_a_leaf_node(old, new):
    """There, facts are divided earlier too. With the setting of the manual, the old messages pass the leaf node."""
    with (
        nats.own_server(jetstream=nats.CENTRE, more=nats.ACCEPTS_LEAVES) as centre,
        nats.own_leaf(centre, more="max_payload: 2MB") as leaf,
    ):
        play(new, f"{leaf.url}/shop", "take_turn", 0)
        play(old, f"{centre.url}/shop", "take_turn", 1)
        play(new, f"{leaf.url}/shop", "read", 2)
