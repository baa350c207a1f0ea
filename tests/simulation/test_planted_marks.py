"""The simulation finds each way in which a replica could continue its log without a true mark."""

import pytest

from replication.core.effects import Send
from replication.testing import Schedule, SimulationError, draw_clones
from replication.testing.simulated_replica import NO_MARK, SimulatedReplica

SEEDS_MAX = 100

_act, _is_marked = SimulatedReplica._act, SimulatedReplica._is_marked


def ends_at(replica):
    return replica.disk.log_id, replica.disk.vector[replica.disk.log_id]


def mark_when_sending(replica, action):
    if isinstance(action, Send):
        replica.mark = ends_at(replica)
    _act(replica, action)


def reaches_its_mark(replica):
    return replica.mark[0] == replica.disk.log_id and ends_at(replica) >= replica.mark


BUGS = {
    "a mark that counts only sent entries": {
        "_raise_mark": lambda replica: None,
        "_act": mark_when_sending,
        "_is_marked": reaches_its_mark,
    },
    "a mark that names only the log": {"_is_marked": lambda replica: replica.mark[0] == replica.disk.log_id},
    "a clone that needs no mark": {
        "_is_marked": lambda replica: (
            _is_marked(replica) or (replica.mark == NO_MARK and replica.disk.log_id.startswith(replica.replica_id))
        )
    },
}


@pytest.mark.parametrize("name", BUGS)
def test_a_number_that_is_used_twice_is_found(name, monkeypatch):
    def run_some():
        for seed in range(SEEDS_MAX):
            Schedule(seed, draw_plan=draw_clones).run()

    for method, mistake in BUGS[name].items():
        monkeypatch.setattr(SimulatedReplica, method, mistake)
    with pytest.raises(SimulationError) as broken:
        run_some()
    assert broken.value.promise == "numbers"
