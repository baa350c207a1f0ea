"""Bugs in garbage collection that were planted on purpose. Importing this module adds them to `PLANTED`."""

from dataclasses import replace

from crdts import LWWMap
from crdts.causality.operation import action_of
from crdts.causality.packed_dots import EVERYTHING
from replication.testing import CrdtValues, Disk, draw_tidying
from tests.simulation.planted_bugs import plant


class FoldingValues(CrdtValues):
    """Forgets removed things without an operation that tells other replicas."""

    def prepare(self, change, log_id, stamp):
        value = self._values.get(change.key)
        if change.action != "tidy":
            return super().prepare(change, log_id, stamp)
        if value is not None:
            value.stabilize(value.version)
        return None


@plant("what was removed forgotten by each replica for itself", "convergence", draw_plan=draw_tidying)
class FoldsItsStates(Disk):
    """Relies on the stable version, which is wrong with new replicas and restored disks."""

    def __init__(self, make_values=FoldingValues):
        super().__init__(FoldingValues)


class HastyValues(CrdtValues):
    """Forgets at once what was removed, also what the operation that forgets it had not seen."""

    def apply(self, entry):
        super().apply(entry)
        for change in entry.changes:
            value = self._values.get(change.stream_id)
            if isinstance(value, LWWMap) and any(action_of(item.payload) == "tidy" for item in change.items):
                value._tidy(value._waste(EVERYTHING, 1000), None)


def draw_contested_keys(seed):
    """Return a plan in which three replicas that are often separated write and tidy all the time."""
    plan = draw_tidying(seed)
    interval = plan.settings.gossip_interval_seconds
    weights = {"write": 25.0, "tidy": 12.0, "part": 1.0, "heal": 0.5}
    plan = replace(plan, names=plan.names[:3], late=0, collects_eagerly=False, weights=weights)
    return replace(plan, pause_seconds=interval * 0.03, seconds=interval * 10)


@plant("more forgotten than the operation had seen", "convergence", draw_plan=draw_contested_keys)
class ForgetsTooMuch(Disk):
    """Forgets all removed keys, whichever the operation names."""

    def __init__(self, make_values=HastyValues):
        super().__init__(HastyValues)
