"""How a node knows that it is a device of a hub, also while it is offline."""

from collections.abc import Sequence

from replication.core.replica import MemberReport

HUB_ID = "hub"
"""The replica id of the hub in every space."""


def is_device(members: Sequence[MemberReport]) -> bool:
    """Return whether the first member has a hub. Unlike an ordinary node of that name, a hub announces no address."""
    return any(each.replica_id == HUB_ID and not each.address and each.state != "removed" for each in members[1:])
