"""The comparison of quorums runs, and skips a peer that is not installed. No test asserts on performance."""

import gc

import pytest

from benchmarks.quorums.__main__ import WORKLOADS, main
from benchmarks.quorums.etcd_servers import Etcd

pytestmark = [pytest.mark.soak, pytest.mark.release_check]


def test_the_comparison_runs_at_a_tiny_size_and_leaves_no_files(tmp_path, capsys, monkeypatch):
    for name in ("collect", "freeze", "unfreeze"):  # after `unfreeze`, each later collection would take a second
        monkeypatch.setattr(gc, name, lambda: 0)
    monkeypatch.setattr(Etcd, "program", "no-such-server")

    main(["--peers", "etcd", "nats", "--rounds", "1", "--share", "0.001", "--directory", str(tmp_path)])

    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith("etcd is skipped")
    heading, _, *rows = [line.strip("| ").split(" | ") for line in lines if line.startswith("|")]
    assert heading == ["in a second", "Calliope", "NATS KV", "NATS counter"]
    assert [row[0] for row in rows] == [*(workload.title for workload in WORKLOADS), "a newcomer's keys"]
    assert list(tmp_path.iterdir()) == []
