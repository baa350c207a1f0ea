"""The benchmark of hubs runs at a tiny size, and its figures mean what the tables say."""

import asyncio
import os
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks.helpers.server_process import Cores, ServerProcess
from benchmarks.hubs.costs import Quiet
from benchmarks.hubs.phases import Plan, measure_all
from benchmarks.hubs.side_by_side import Entrant, measure_side_by_side
from benchmarks.peers.minimal_server_peer import MinimalSystem

pytestmark = pytest.mark.skipif(
    sys.platform != "linux" or len(os.sched_getaffinity(0)) < 2, reason="pinning needs Linux and two cores"
)

PLAN = Plan(tenants=2, pause_seconds=0.05, rounds=1, busy_writes=2, quiet=Quiet(0.25, 0.05))


def run(*arguments):
    command = [sys.executable, "-m", "benchmarks.hubs", *arguments]
    return subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, text=True, timeout=500)


@pytest.mark.soak(seconds=40)
def test_the_benchmark_prints_all_tables_and_durable_servers_lose_nothing(tmp_path):
    sizes = ["--tenants", "2", "--pause", "0.4", "--rounds", "1", "--busy-writes", "2", "--megabytes", "1"]
    result = run(*sizes, "--keys", "50", "--rush", "--counts", "--directory", str(tmp_path))
    assert result.returncode == 0, result.stderr
    for server in "hub", "hub, pinned", "minimal server", "minimal server, pinned":
        assert f"| {server} | after it is synced | 0 |" in result.stdout
    assert "| confirmed writes lost at the stop | 0 | 0 | 0 | 0 |" in result.stdout
    for text in (
        "| hub | hub of 0.",
        "| commits |",
        "A restart at",
        "with TLS",
        "| uploading 1 MB |",
        "| the log of 50 keys",
    ):
        assert text in result.stdout
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_a_size_of_zero_is_refused():
    result = run("--tenants", "0")
    assert result.returncode == 2
    assert "--tenants must be more than 0 and finite, not 0" in result.stderr


@pytest.mark.slow
def test_a_folder_without_a_checkout_is_refused(tmp_path):
    result = run("--beside", str(tmp_path))
    assert result.returncode == 2
    assert f"the folder of a checkout, not '{tmp_path}'" in result.stderr


@pytest.mark.slow
def test_a_pinned_server_shares_no_core_with_its_devices(tmp_path, monkeypatch):
    before, seen, cpu_seconds = os.sched_getaffinity(0), set(), ServerProcess.cpu_seconds

    def cores_of(process_id):
        return frozenset(os.sched_getaffinity(process_id))

    def noting_cores(server):
        seen.add(Cores(cores_of(server.process_id), cores_of(0)))
        return cpu_seconds(server)

    monkeypatch.setattr(ServerProcess, "cpu_seconds", noting_cores)
    asyncio.run(measure_all(MinimalSystem(), Cores.pinned(), PLAN, tmp_path))
    [cores] = seen
    assert len(cores.server) == 1
    assert cores.devices == before - cores.server
    assert os.sched_getaffinity(0) == before


@pytest.mark.slow
def test_confirmed_writes_that_the_files_lack_count_as_lost(tmp_path):
    class Forgetful(MinimalSystem):
        async def devices(self, *arguments):
            self.made = await super().devices(*arguments)
            return self.made

        async def stored_counts(self, folder, tenants):
            first, second = (len(device.confirmed_at) for device in self.made)
            return [first - 2, second + 1]  # an unconfirmed write of one tenant does not make up for another's loss

    assert asyncio.run(measure_all(Forgetful(), Cores.shared(), PLAN, tmp_path)).lost == 2
    [outcome] = asyncio.run(measure_side_by_side([Entrant("forgetful", Forgetful())], PLAN, ["busy"], tmp_path))
    assert outcome.lost == 2
