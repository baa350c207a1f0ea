"""Forgets the writers of a key as release 0.2.4 did."""

from crdts import Text
from crdts.across_types.forgetting import ending_of
from replication.keys.states.old_forgetting import NOTICE
from tests.unit.replication.keys.forgetting import settle
from tests.unit.replication.keys.replicators import send


async def forget(a, b, key="k"):
    """Forget all writers of a key as 0.2.4 did, although the other one does not hold the deletion."""
    await send(b.store, a.store)
    await a.replicator.delete(key)
    await a.replicator.update(NOTICE, Text, Text.clear)  # a text, so that this log never forgets it
    machinery, state = a.replicator._machinery, await a.replicator._keys.state(key)
    endings = {writer: ending_of(state.current.shown, writer) for writer in state.current.shown.version}
    batch = machinery.updating.gathering
    machinery._forgetting._add_forgetting(batch, state, state.current, endings, forgets_itself=True)
    await batch.outcome()
    await settle(a)
