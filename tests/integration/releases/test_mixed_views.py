"""Workers of two releases make equal views of concurrent events, and continue each other's views."""

import json
import os
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Any

import pytest

from tests.helpers.waiting import eventually
from tests.integration.releases.driver import PATIENCE_SECONDS

pytestmark = pytest.mark.soak

SAMPLE = Path(__file__).parents[2] / "data" / "stored" / "failed-ordering-1.tar.gz"
"""`berlin.db` of the first test, and the `view.db` that `view_worker.py` leaves of it in the mode `breaks`."""

SEATS = [["1", "Ada"], ["2", "Ada"], ["3", "Grace"]]


def work(release: Path, journal: Path, view: Path, mode: str = "works", logs: str = "") -> dict[str, Any]:
    command = [sys.executable, Path(__file__).with_name("view_worker.py"), journal, view, mode]
    environment = os.environ | {"PYTHONPATH": str(release)}
    ended = subprocess.run(command, env=environment, capture_output=True, timeout=PATIENCE_SECONDS, check=False)
    assert ended.returncode == (9 if mode in ("dies", "begins") else 0), ended.stderr.decode()
    assert b"does not belong" not in ended.stderr
    assert logs.encode() in ended.stderr
    return json.loads(ended.stdout or "{}")


@pytest.fixture
def sample(tmp_path: Path) -> tuple[Path, Path]:
    with tarfile.open(SAMPLE) as archive:
        archive.extractall(tmp_path, filter="data")
    return tmp_path / "berlin.db", tmp_path / "view.db"


def test_nodes_of_both_releases_have_equal_views(old, new, site, tmp_path):
    berlin = site.node("berlin").start(new)
    lisbon = site.node("lisbon", peers=[berlin]).start(old)
    lisbon.do("wait_until_held", 2)
    lisbon.go_offline(old)
    for replica, guest, seats in ((berlin, "Ada", "12"), (lisbon, "Grace", "13")):
        for seat in seats:
            replica.do("reserve", seat, guest)
    lisbon.restart(old)

    def check():
        assert [replica.do("contents")["hall"] for replica in (berlin, lisbon)] == [dict(SEATS)] * 2

    eventually(check)
    lisbon.stop()
    berlin.stop()
    work(new, tmp_path / "berlin.db", tmp_path / "berlin.view", "dies")

    assert work(new, tmp_path / "berlin.db", tmp_path / "berlin.view") == {"rows": SEATS, "handled": 5, "error": ""}
    assert work(old, tmp_path / "lisbon.db", tmp_path / "lisbon.view") == {"rows": SEATS, "handled": 5, "error": ""}
    assert work(old, tmp_path / "berlin.db", tmp_path / "berlin.view") == {"rows": SEATS, "handled": 0, "error": ""}
    assert work(new, tmp_path / "lisbon.db", tmp_path / "lisbon.view") == {"rows": SEATS, "handled": 0, "error": ""}


def test_a_failed_rebuild_is_stored_and_either_release_repairs_it(releases, new, sample):
    assert work(new, *sample, "waits")["error"] == "ProjectionOrderError"
    work(releases[0], *sample)

    assert work(new, *sample, "waits") == {"rows": SEATS, "handled": 0, "error": ""}


@pytest.mark.releases("0.3.0")
def test_a_view_that_the_old_release_leaves_out_of_order_does_not_pass_for_good(old, new, sample):
    journal, view = sample[0], sample[1].with_name("other.db")
    assert work(old, journal, view, "breaks")["rows"] != SEATS

    assert work(new, journal, view, "waits")["error"] == "ProjectionTimeoutError"
    assert work(new, journal, view)["rows"] == SEATS


@pytest.mark.parametrize("between", ["works", "rebuilds"])
def test_a_view_of_either_release_continues_after_a_rebuild(releases, old, new, sample, between):
    journal, view = sample[0], sample[1].with_name("other.db")
    work(releases[0], journal, view)
    work(old, journal, view, between)
    work(new, journal, view, "rebuilds")
    assert work(old, journal, view)["handled"] == work(new, journal, view)["handled"] == 0


@pytest.mark.parametrize(
    ("between", "rest"), [("works", 1), pytest.param("rebuilds", 3, marks=pytest.mark.release_check)]
)
def test_an_old_worker_runs_beside_an_interrupted_rebuild(old, new, tmp_path, between, rest):
    places, rows = (tmp_path / "journal.db", tmp_path / "view.db"), [[seat, "Ada"] for seat in "123"]
    work(old, *places)
    work(new, *places, "begins")
    assert work(old, *places, between)["rows"] == rows
    assert work(new, *places, "resumes") == {"rows": rows, "handled": rest, "error": ""}
