"""In a space with many logs, connections and the registry stay small, and the guard still reads each message."""

import json
import sqlite3
from contextlib import closing
from random import Random

import pytest
from msgspec.structs import replace

from benchmarks import aged_hub
from crdts import VersionVector
from crdts.causality.large_vector import compact, with_difference
from replication import wire
from replication.core.forks.checksums import Checksums
from replication.core.messages import Digest, Row
from replication.engine import coding
from replication.engine.differences import Differences, is_shortened
from replication.engine.greeting import greeting_in
from replication.spaces import Registry
from replication.spaces.guard import Guard
from replication.spaces.nodes import HUB_ID
from replication.spaces.short_vectors import behind_and_ahead
from tests.data.stored.write_many_logs import ENDED, GROWN, LAGGING
from tests.helpers.ended_logs import ended
from tests.helpers.samples import for_each_sample
from tests.integration.spaces import hub_requests
from tests.integration.spaces.hub_requests import GREETING, greeted
from tests.integration.spaces.hubs import admitted, hub_in
from tests.unit.replication.nodes.compressed import reason_of_the_end

pytestmark = pytest.mark.anyio


async def test_a_reconnection_and_the_registry_stay_small(tmp_path, caplog, monkeypatch):
    monkeypatch.setattr(aged_hub, "SETTLING_SECONDS", 0.1)
    figures = await aged_hub.measure(tmp_path, device_count=20, log_count=3_000, seconds=1)
    assert figures[aged_hub.ONE_ENTRY] < 10
    assert figures[aged_hub.REGISTRY] < 0.3
    assert not caplog.messages


async def standings(registry):
    return {each.name: (each.is_behind, each.is_ahead) for each in await registry.devices("acme")}


async def test_the_list_of_devices_is_that_of_whole_vectors_while_the_space_grows(tmp_path):
    random, names = Random(1), ["ana", "ben", "cora"]
    logs, held, seen = [f"other~{number}" for number in range(4)], compact(ENDED), {}
    async with Registry.open(tmp_path) as registry:
        space = await space_of(registry, names)
        with registry.sightings.watching(space, lambda: held):
            for _ in range(60):
                if random.random() < 0.4:
                    held = held.increment(random.choice(logs))
                else:
                    log_id, name = random.choice(logs), random.choice(names)
                    seen[name] = with_difference(held, {log_id: max(0, held[log_id] + random.randint(-1, 1))})
                    registry.sightings.note(space, name, seen[name])
                expected = {name: (not has.descends(held), not held.descends(has)) for name, has in seen.items()}
                assert await standings(registry) == dict.fromkeys(names, (None, None)) | expected


async def space_of(registry, names):
    await registry.add_space("acme")
    for name in names:
        await registry.add_device("acme", name)
    return (await registry.tables.space("acme")).id


async def test_whole_vectors_of_an_earlier_release_are_shortened_and_mean_the_same(tmp_path):
    vectors = {"ana": GROWN, "ben": LAGGING, "cora": ENDED, "pod": LAGGING, HUB_ID: ENDED}
    expected = {"ana": (False, True), "ben": (True, False), "cora": (False, False), "pod": (False, False)}
    async with Registry.open(tmp_path) as registry:
        space = await space_of(registry, expected)
        for name, held in vectors.items():
            await registry.tables.rows(
                "INSERT INTO sightings VALUES (?, ?, 1, 0, ?)", space, name, json.dumps({**held})
            )
        assert await standings(registry) == expected
        with registry.sightings.watching(space, lambda: ENDED):
            assert await standings(registry) == expected
    with closing(sqlite3.connect(tmp_path / "registry.db")) as connection:
        assert connection.execute("SELECT max(length(held)) < 100 FROM sightings").fetchall() == [(1,)]


@for_each_sample("many-logs-1.json")
def test_stored_short_vectors_are_read(sample):
    rows = json.loads(sample.read_text())["sightings"]
    assert behind_and_ahead("cora", rows["cora"], rows["space"]) == (True, False)
    assert behind_and_ahead("ben", rows["ben"], json.dumps({**ENDED})) == (False, True)


@pytest.fixture
async def hub(tmp_path, monkeypatch):
    """A hub with an open space, whose devices say that they send differences."""
    monkeypatch.setattr(hub_requests, "GREETING", replace(greeting_in(GREETING), logs=0).encoded())
    async with hub_in(tmp_path) as hub:
        await admitted(hub, "acme")
        async with hub.space("acme"):
            yield hub


def shortened(*vectors: VersionVector) -> list[bytes]:
    checksums = Checksums({}, 0)
    rows = [Row("till", 1, "till~1", each, "") for each in vectors]
    digests = [Digest(row, VersionVector(), checksums=checksums.of_last(row.vector)) for row in rows]
    sent = [head + wire.encode(short) for head, short in map(Differences(checksums).shortened, digests)]
    assert all(map(is_shortened, sent))
    return sent


@pytest.mark.parametrize(
    ("is_reader", "counts", "reason"),
    [(True, [20], "may only read, but has entries"), (False, [20, 30, 40], "40 logs, more than 35")],
    ids=["rules", "growth"],
)
async def test_a_hub_checks_what_shortened_messages_mean(hub, monkeypatch, is_reader, counts, reason):
    monkeypatch.setattr(coding, "FOREIGN_LOGS_MAX", 35)
    secret = await hub.registry.add_device("acme", "till", reader=is_reader)
    async with greeted(hub.address, secret) as connection:
        for data in shortened(*map(ended, counts)):
            await connection.send(data)
        assert reason in await reason_of_the_end(connection)


async def test_a_hub_refuses_a_connection_without_a_guard(hub, monkeypatch):
    monkeypatch.delattr(Guard, "admitted")
    async with greeted(hub.address, await hub.registry.add_device("acme", "till")) as connection:
        assert "without its guard" in await reason_of_the_end(connection)
