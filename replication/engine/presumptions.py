"""`Presumptions`: warns if a replica of 0.3.0 may rely on members that are only presumed alive.

The peer of a quiet connection counts as heard for minutes after its link has died, and gossip passes that on to all
members. A replica of 0.3.0 removes a silent member without asking the majority that it seems to hear. Its greeting
does not show whether it removes members. To withhold presumptions from it would make it remove living ones.

So a greeting says whether the cluster has quiet connections, and every replica passes that on until it stops. A hub
takes no part: it refuses a device that removes a member.
"""

import logging

from replication.complaints import printable
from replication.core.settings import QUIET_REMOVAL_SECONDS_MIN

logger = logging.getLogger("calliope.replication")


class Presumptions:
    """Warns once of each peer of 0.3.0, if the cluster has quiet connections.

    Attributes:
        exist: whether this replica has known of a quiet connection that `Settings(quiet=True)` has asked for.
    """

    def __init__(self) -> None:
        self.exist = False
        self._trusting: set[str] = set()
        self._reported: set[str] = set()

    def hear(self, *, exist: bool) -> None:
        """Note whether a peer, or this replica, knows of a quiet connection."""
        self.exist |= exist
        self._report()

    def meet(self, peer: str, *, is_old: bool) -> None:
        """Note a new connection."""
        if is_old:
            self._trusting.add(peer)
        self._report()

    def forget(self, peer: str) -> None:
        """Forget a connection that has ended."""
        self._trusting.discard(peer)

    def _report(self) -> None:
        for peer in sorted(self._trusting - self._reported) if self.exist else ():
            self._reported.add(peer)
            logger.warning(
                "%s runs Calliope 0.3.0, and a node of this cluster has Settings(quiet=True). If %s has "
                "remove_silent_after_seconds below %g, it can remove members although it is cut off from the "
                "majority. Upgrade it, or raise that setting, or do without quiet=True until then",
                printable(peer),
                printable(peer),
                QUIET_REMOVAL_SECONDS_MIN,
            )
