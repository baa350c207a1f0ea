"""The ring of checksums grows with the logs, so that it keeps the last checksum of each."""

from replication.core.effects import Effects
from replication.core.forks.checksums import Checksums
from replication.core.messages import ChecksumRun

RING = 4, 2


def test_more_logs_than_places_keep_their_last_checksums_across_restarts():
    facts, lasts = {}, {}
    for start in range(20):
        checksums = Checksums(facts, 0, RING)
        assert {log_id: checksums.of(log_id, 3) for log_id in lasts} == lasts
        for log_id in [f"pod-{start}~{number}" for number in range(5)]:
            lasts[log_id] = len(lasts) + 1
            checksums.learn([ChecksumRun(log_id, 1, b"one two " + lasts[log_id].to_bytes(4))])
        checksums.save(0, effects := Effects())
        facts |= {each.name: each.fact for each in effects.persist}
    assert len(facts) <= 2 * len(lasts) // RING[0]
