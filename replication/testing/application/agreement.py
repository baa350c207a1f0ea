"""Checks that nodes which have received the same changes show the same keys and replicated events."""

from collections.abc import Sequence

from calliope.stores.record import Selection
from crdts import Crdt
from replication.records.inspection.comparison import outcome_of_values
from replication.testing.application.machine import Machine

_REPLICATED = Selection(kind="replicated", skip_removed=True)

_Event = tuple[str, str, int, bytes]  # its stream, its writer, its number among that writer's events, its payload


async def check_agreement(machines: Sequence[Machine]) -> None:
    """Raise `AssertionError` with the first key or stream in which two machines differ."""
    first, *others = machines
    keys, events = await _keys_of(first), await _events_of(first)
    for other in others:
        other_keys = await _keys_of(other)
        for key in sorted(keys.keys() | other_keys.keys()):
            here, there = keys.get(key), other_keys.get(key)
            if here is None or there is None or outcome_of_values(here, there) != "equal":
                raise AssertionError(
                    f"key {key!r} is {_shown(here)} on {first.name}, but {_shown(there)} on {other.name}"
                )
        if unshared := events ^ await _events_of(other):
            raise AssertionError(f"{first.name} and {other.name} have different events in {min(unshared)[0]!r}")


def _shown(crdt: Crdt | None) -> str:
    return "missing" if crdt is None else f"{crdt.value!r:.300}"


async def _keys_of(machine: Machine) -> dict[str, Crdt]:
    replicator = machine.node.replicator
    found = {key: await replicator.find(key) for key in await replicator.keys().run_collect()}
    return {key: crdt for key, crdt in found.items() if crdt is not None}


async def _events_of(machine: Machine) -> set[_Event]:
    events, after = set[_Event](), 0
    while after < machine.store.tail.position:
        page = await machine.store.read_all(_REPLICATED, after=after, limit=1000)
        events |= {(each.stream_id, each.writer, each.version[each.writer], each.payload) for each in page.records}
        after = page.through
    return events
