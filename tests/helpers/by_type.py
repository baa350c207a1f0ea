"""Random journals with rare and common types, and searches by type that are compared with the list of the records."""

from dataclasses import replace
from random import Random

import msgspec
import pytest

from calliope.stores.protocol import AppendRequest, EventStore
from calliope.stores.record import Selection, StoredRecord, StoredType
from calliope.stores.rows import type_index
from calliope.testing.requests import PAYLOAD, append_of
from calliope.testing.search_contract import backwards

PART = 8
RARE_TYPE = Selection(types=frozenset({"Rare"}))
WITH_COMMON_TAG = replace(RARE_TYPE, tags=frozenset({"common"}))
RARE_PLACES = [21, 150, 151, 333]

_SHARES = {"Common": 70, "Frequent": 20, "Rare": 5, "Scarce": 2}


def use_small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(type_index, "PART_POSITIONS", PART)
    monkeypatch.setattr(type_index, "ENTRY_ROWS_MAX", 3)
    monkeypatch.setattr(type_index, "STEP_ROWS", 3 * PART)


def haystack() -> list[AppendRequest]:
    """Return 200 requests of two events with different types. Those at `RARE_PLACES` are rare."""
    requests = [append_of(f"s-{n // 100}", PAYLOAD, PAYLOAD, tags=("common",)) for n in range(200)]
    for n, request in enumerate(requests):
        names = ["Rare" if place in RARE_PLACES else f"T{place % 2}" for place in (2 * n + 1, 2 * n + 2)]
        requests[n] = _with_types(request, [StoredType(name, 1) for name in names])
    return requests


def random_request(chance: Random, now: int) -> AppendRequest:
    count = chance.choice((1, 1, 1, 1, 2, 3, 20))
    names = chance.choices(list(_SHARES), list(_SHARES.values()), k=chance.choice((1, count)))
    types = [StoredType(name, chance.choice((1, 2)) if name == "Rare" else 1) for name in names]
    tags = ("x",) if chance.random() < 0.7 else ()
    request = append_of(chance.choice("abcd"), *[PAYLOAD] * count, tags=tags, timestamp=now)
    return _with_types(request, (types * count)[:count])


async def check_random_search(store: EventStore, log: list[StoredRecord], chance: Random) -> None:
    """Search from a random position in both directions."""
    names = frozenset(chance.sample([*_SHARES, "Unknown"], chance.choice((1, 1, 2))))
    more = chance.choice(({}, {}, {"tags": frozenset("x")}, {"prefix": "a"}, {"since": chance.randrange(30)}))
    selection = replace(Selection(types=names, skip_removed=True), **more)
    after, limit = chance.randint(0, log[-1].position), chance.choice((1, 3, 500))
    found = (await backwards(store, selection, before=after + 1, limit=limit))[::-1]
    while True:
        page = await store.read_all(selection, after=after, limit=limit)
        found += page.records
        if page.complete:
            break
        assert page.through > after
        after = page.through
    assert found == selection.among(log), selection


def _with_types(request: AppendRequest, types: list[StoredType]) -> AppendRequest:
    events = [msgspec.structs.replace(each, type=type_) for each, type_ in zip(request.events, types, strict=True)]
    return msgspec.structs.replace(request, events=events)
