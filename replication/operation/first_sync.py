"""`FirstSync`: tells whether a new or restored journal may still lack keys that its predecessor had."""

from calliope.stores.replica_store import ReplicaStore
from calliope.streams.site import SiteWatch
from replication.core.replica import ReplicaCore
from replication.engine.engine import Engine


class FirstSync:
    """Mirrors ask this before they delete the row of a key that the journal knows nothing of.

    Args:
        core: knows what the members report.
        engine: knows the members.
        store: the journal.
        watch: its site.
        is_new: whether the journal was empty at this start.
    """

    def __init__(
        self, core: ReplicaCore, engine: Engine, store: ReplicaStore, watch: SiteWatch, *, is_new: bool
    ) -> None:
        self._core, self._engine, self._store, self._watch = core, engine, store, watch
        # A server that only listens has no peer to ask, so it is never behind. Its devices bring the data.
        self._awaits_device = is_new and watch.site.is_first and not watch.site.behind

    def is_awaited(self) -> bool:
        """Return whether the journal has yet to catch up with a member."""
        if self._awaits_device:
            members = self._engine.members(removed_max=0, with_lag=False)
            reports = filter(None, (self._core.peer_reports.of(each.replica_id) for each in members))
            self._awaits_device = not any(each.vector and self._store.vector.descends(each.vector) for each in reports)
        return self._awaits_device or self.is_behind()

    def is_behind(self) -> bool:
        """Return whether it is also known that members exist, or that peers are listed."""
        return bool(self._watch.site.behind)
