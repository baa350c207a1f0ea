"""In a cluster, a program must say which site decides, runs an effect, or alone keeps a stream."""

import pytest

from calliope.domain import Repository, all_stand
from tests.unit.replication.homes.box_office import HALL, Sold
from tests.unit.replication.nodes.operation.clusters import in_virtual_time


@in_virtual_time
async def test_a_replica_id_needs_a_policy_once_the_node_has_a_cluster(cluster):
    await cluster.start("lisbon")
    berlin = await cluster.start("berlin", listens=False)
    ambiguous = Repository(berlin.journal, HALL, Sold, replica_id="berlin")
    await ambiguous.execute("hall", Sold(1))
    berlin.add_peer("lisbon")
    await berlin.sync()
    with pytest.raises(ValueError, match="Pass home= to let one replica decide"):
        await ambiguous.execute("hall", Sold(1))
    with pytest.raises(ValueError, match="Pass home= to let one replica decide"):
        Repository(berlin.journal, HALL, Sold, replica_id="berlin")
    explicit = Repository(berlin.journal, HALL, Sold, replica_id="berlin", conflict_policy=all_stand)
    assert (await explicit.execute("hall", Sold(1))).state == 8
