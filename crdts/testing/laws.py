"""The laws that hold for any replicas at any time, and for all replicas at the end.

After every step and every join, the cluster compares the replica's version, value and state with those of the first
replica that saw the same commands. So each law here only has to reach one set of commands in two ways.
"""

from collections.abc import Callable

from crdts.testing.cluster import Cluster


def check_settled(cluster: Cluster, choose: Callable[[int], int]) -> None:
    """Deliver everything to all replicas and to a new one. All must be equal, also after everything is stable."""
    for member in cluster.members:
        cluster.catch_up(member, choose)
    for member in cluster.members:
        cluster.stabilize(member)
        cluster.read_back(member)
    cluster.catch_up(cluster.newcomer("new"), choose)


def check_laws(cluster: Cluster) -> None:
    """Check the laws of the current replicas on copies.

    Stabilising, and encoding and decoding, change nothing. Merging is idempotent, commutative and associative.
    """
    for member in cluster.members:
        for step in (cluster.stabilize, cluster.read_back):
            step(member.kept())
            cluster.story.forget()
    nothing = cluster.newcomer("new")
    a, b, c = (*cluster.members, nothing)[:3]
    cluster.join(nothing, a)
    cluster.join(a, nothing)
    cluster.join(a, a)
    ab, ba = cluster.join(a, b), cluster.join(b, a)
    cluster.join(a, ab)
    cluster.join(ab, c)
    cluster.join(a, cluster.join(b, c))
    cluster.join(c, ba)
