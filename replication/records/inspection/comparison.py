"""Compare the keys of two journals, to find those that have the same changes and different values.

Replicas with the same changes must show the same value. A faulty CRDT type breaks that rule, and no message between
replicas would show it. The comparison must never raise a false alarm, so it calls a key different only if it is sure of
both facts: that the changes are the same, and that the values are not.

Both journals list their keys in the same order, so the comparison holds one page of each at a time.
"""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Literal, NamedTuple

from calliope.journal import Journal
from crdts import Crdt
from replication.keys.names import DOCUMENTS, is_hidden
from replication.records import form
from replication.records.inspection.journal_keys import FoundKey, found_keys

Outcome = Literal["equal", "different", "behind", "unreadable"]


class ComparedKey(NamedTuple):
    """A key that exists in at least one of two journals.

    Attributes:
        key: the key.
        outcome: "behind" means that one journal has changes of the key that the other one lacks.
        values: if the outcome is "different", the key's CRDT in each journal.
    """

    key: str
    outcome: Outcome
    values: tuple[Crdt, Crdt] | None = None


async def compared_keys(first: Journal, second: Journal) -> AsyncGenerator[ComparedKey]:
    """Yield the keys and records of two open journals in order, each with the outcome of its comparison.

    Nodes may run on the journals. A key that changes meanwhile then counts as behind.

    Raises:
        JournalError: a journal cannot be read.
    """
    async with aclosing(_keys_of_users(first)) as left, aclosing(_keys_of_users(second)) as right:
        async for one, other in _paired(left, right):
            yield _compared(one, other)


async def _keys_of_users(journal: Journal) -> AsyncGenerator[FoundKey]:
    async with aclosing(found_keys(journal, values=True)) as keys:
        async for found in keys:
            if found.exists and (found.key.startswith((form.PREFIX, DOCUMENTS)) or not is_hidden(found.key, "")):
                yield found


async def _paired(
    left: AsyncIterator[FoundKey], right: AsyncIterator[FoundKey]
) -> AsyncIterator[tuple[FoundKey, FoundKey]]:
    """Merge two sorted lists of keys into pairs. A key that one list lacks does not exist on that side."""
    one, other = await anext(left, None), await anext(right, None)
    while one is not None or other is not None:
        if one is not None and (other is None or one.key < other.key):
            yield one, FoundKey(one.key, exists=False)
            one = await anext(left, None)
        elif other is not None and (one is None or other.key < one.key):
            yield FoundKey(other.key, exists=False), other
            other = await anext(right, None)
        elif one is not None and other is not None:
            yield one, other
            one, other = await anext(left, None), await anext(right, None)


def _compared(one: FoundKey, other: FoundKey) -> ComparedKey:
    key = one.key
    if one.error or other.error:
        return ComparedKey(key, "unreadable")
    if one.value is None or other.value is None:
        return ComparedKey(key, "behind")
    # Equal versions alone prove nothing: after a deleted key has forgotten its writers, a version can occur again.
    if one.entries != other.entries or one.value.version != other.value.version:
        return ComparedKey(key, "behind")
    outcome = outcome_of_values(one.value, other.value)
    return ComparedKey(key, outcome, (one.value, other.value) if outcome == "different" else None)


def outcome_of_values(one: Crdt, other: Crdt) -> Outcome:
    """Compare what two replicas show. Their states may differ in details that no reader sees.

    The outcome is "unreadable" if `==` cannot tell whether the values differ. `check_application` uses this too.
    """
    if one.type_name != other.type_name:
        return "different"
    try:
        value, other_value = one.value, other.value
        if value == other_value:
            return "equal"
        if _has_comparable_value(one):
            return "different"
        return "equal" if one == other or repr(value) == repr(other_value) else "unreadable"
    except Exception:  # an application's `value` or `==` can fail in any way
        return "unreadable"


def _has_comparable_value(crdt: Crdt) -> bool:
    """Return whether `==` recognises the same value. It does not for NaN, or for a class without `__eq__`."""
    state = crdt.to_bytes()
    one, other = (type(crdt).from_bytes(state, crdt.replica_id) for _ in range(2))
    return bool(one.value == other.value)
