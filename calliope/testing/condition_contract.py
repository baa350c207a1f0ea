"""The promises of stores that write on a condition, and to several streams at once."""
# ruff: noqa: D102 - the name of a test is a sentence

from collections.abc import Sequence

import anyio
import pytest
from anyio.abc import TaskStatus
from msgspec import structs

from calliope.errors import ConditionFailedError, ExpectedVersionError
from calliope.stores.adapting import as_store
from calliope.stores.conditions import JointAppend, Unchecked
from calliope.stores.protocol import EventStore
from calliope.stores.record import Attributes, Selection, StoredRecord
from calliope.testing.everything import everything
from calliope.testing.requests import PAYLOAD, append_of


def item(types: str = "", tags: str = "") -> Selection:
    """Return the selection of a condition, from names that are separated by spaces."""
    return Selection(types=frozenset(types.split()), tags=frozenset(tags.split()))


async def jointly(store: EventStore, request: JointAppend) -> list[list[StoredRecord]]:
    """Write a request to a store that must support it."""
    store = as_store(store)
    return await store.append_jointly(request)


async def at_once(store: EventStore, requests: Sequence[JointAppend]) -> list[object]:
    """Submit requests in order, without waiting for a commit; return the reply or the refusal of each."""
    outcomes: list[object] = [None] * len(requests)

    async def submit(place: int, task_status: TaskStatus[None]) -> None:
        task_status.started()
        try:
            outcomes[place] = await jointly(store, requests[place])
        except (ConditionFailedError, ExpectedVersionError) as error:
            outcomes[place] = error

    async with anyio.create_task_group() as tasks:
        for place in range(len(requests)):
            await tasks.start(submit, place)
    return outcomes


CONDITIONS: Sequence[tuple[Sequence[Selection], int, bool]] = (
    ([item()], 0, False),
    ([item()], 3, False),
    ([item()], 4, True),
    ([item(tags="red")], 1, False),  # the second event of one request
    ([item(tags="red")], 2, True),
    ([item(tags="red big")], 0, False),
    ([item(tags="red small")], 0, True),  # both tags exist, but not on one event
    ([item(tags="unknown")], 0, True),
    ([item("Paid")], 2, False),
    ([item("Paid")], 3, True),
    ([item("Paid Unknown", "big")], 0, False),
    ([item("Paid", "red")], 0, True),
    ([item("Unknown"), item("Sent", "big")], 0, True),
    ([item("Unknown"), item(tags="small")], 3, False),
)
"""Conditions on `EARLIER`: the selections, the position, and whether the condition holds."""

EARLIER = (
    append_of("a", PAYLOAD, PAYLOAD, type="Placed", tags=("big", "red")),
    append_of("b", type="Paid", tags=("big",)),
    append_of("a", type="Sent", tags=("small",)),
)


class ConditionalStoreContract:
    """Tests the promises of `Store.append_jointly`; inherit from it together with `EventStoreContract`."""

    pytestmark = pytest.mark.anyio

    @pytest.mark.parametrize("in_one_commit", [False, True])
    async def test_a_condition_fails_exactly_if_a_later_event_matches(
        self, store: EventStore, *, in_one_commit: bool
    ) -> None:
        # The failing conditions come first, so that they see only the earlier events.
        cases = [case for case in CONDITIONS if not case[2]] + [case for case in CONDITIONS if case[2]]
        requests = [JointAppend([part]) for part in EARLIER]
        if not in_one_commit:
            for request in requests:
                await jointly(store, request)
            requests = []
        requests += [JointAppend([append_of("c")], unless, after) for unless, after, _ in cases]
        outcomes = await at_once(store, requests)
        assert [type(outcome) for outcome in outcomes[-len(cases) :]] == [
            list if holds else ConditionFailedError for _, _, holds in cases
        ]
        assert len(await everything(store)) == 4 + sum(holds for _, _, holds in cases)

    @pytest.mark.parametrize("in_one_commit", [False, True])
    async def test_unchecked_records_match_by_their_declared_tags(
        self, store: EventStore, *, in_one_commit: bool
    ) -> None:
        def completed(record: StoredRecord) -> StoredRecord:
            return structs.replace(record, attributes=Attributes(tags=(record.stream_id,)))

        def unless(tag: str, after: int) -> JointAppend:
            unchecked = Unchecked(frozenset({"Placed"}), after, completed)
            return JointAppend([append_of("new", type="Sent")], [item(tags=tag)], after, unchecked=unchecked)

        types = {"a": "Placed", "b": "Placed", "c": "Paid"}
        requests = [JointAppend([append_of(stream_id, type=name)]) for stream_id, name in types.items()]
        if not in_one_commit:
            await at_once(store, requests)
            requests = []
        requests += [unless("b", 2), unless("b", 1), unless("a", 0), unless("a", 1), unless("c", 0)]
        outcomes = await at_once(store, requests)
        assert list(map(type, outcomes[-5:])) == [list, ConditionFailedError, ConditionFailedError, list, list]

    async def test_a_position_beyond_the_end_is_refused(self, store: EventStore) -> None:
        await store.append(append_of("a"))
        with pytest.raises(ValueError, match="after position 2, but the journal ends at 1"):
            await jointly(store, JointAppend([append_of("a")], [item(tags="red")], 2))
        assert len(await everything(store)) == 1

    async def test_one_of_many_concurrent_requests_wins(self, store: EventStore) -> None:
        claims = [JointAppend([append_of(f"user-{n}", tags=("name",))], [item(tags="name")]) for n in range(30)]
        outcomes = await at_once(store, claims)
        (winner,) = await everything(store)
        assert [outcome.position for outcome in outcomes if isinstance(outcome, ConditionFailedError)] == [
            winner.position
        ] * 29

    async def test_parts_get_consecutive_places(self, store: EventStore) -> None:
        parts = [append_of("a", PAYLOAD, PAYLOAD, expected_version=0), append_of("b"), append_of("a", tags=("red",))]
        reply = await jointly(store, JointAppend(parts))
        places = [[(record.position, record.stream_id, record.sequence_number) for record in part] for part in reply]
        assert places == [[(1, "a", 1), (2, "a", 2)], [(3, "b", 1)], [(4, "a", 3)]]
        assert await everything(store) == [record for part in reply for record in part]

    async def test_a_rejected_part_leaves_nothing_of_the_others(self, store: EventStore) -> None:
        await store.append(append_of("b"))
        with pytest.raises(ExpectedVersionError, match="'b' is at version 1"):
            await jointly(store, JointAppend([append_of("a"), append_of("b", expected_version=0)]))
        assert await store.stream("a") is None
        assert len(await everything(store)) == 1

    async def test_further_streams_must_have_their_versions(self, store: EventStore) -> None:
        watching = JointAppend([append_of("a")], versions={"b": 0})
        requests = [watching, JointAppend([append_of("b")]), watching, JointAppend([append_of("a")], versions={"b": 1})]
        outcomes = await at_once(store, requests)
        assert list(map(type, outcomes)) == [list, list, ExpectedVersionError, list]

    async def test_a_repeated_request_is_recognised_before_its_condition(self, store: EventStore) -> None:
        parts = [append_of(name, tags=("red",), expected_version=0, event_id=f"to-{name}") for name in "ab"]
        request = JointAppend(parts, [item(tags="red")])
        first, second = await at_once(store, [request, request])
        assert first == second == await jointly(store, request)
        assert len(await everything(store)) == 2

    async def test_a_request_that_repeats_only_some_ids_is_refused(self, store: EventStore) -> None:
        await store.append(append_of("b", event_id="used"))
        with pytest.raises(ValueError, match="'used' in stream 'b'"):
            await jointly(store, JointAppend([append_of("a", event_id="new"), append_of("b", event_id="used")]))
        assert len(await everything(store)) == 1
