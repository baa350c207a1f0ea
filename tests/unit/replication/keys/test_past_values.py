"""Earlier values of a key, while the log has their operations."""

from datetime import UTC, datetime, timedelta

import pytest

from crdts import GCounter, LWWRegister, Text, VersionVector
from replication.errors import VersionNotKeptError
from tests.unit.replication.keys.replicators import exchange, running, two_replicas

pytestmark = pytest.mark.anyio

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


async def test_the_value_at_an_earlier_version_can_be_read():
    async with two_replicas() as (a, b):
        versions = []
        for replica, text in ((a, "one"), (b, "two"), (a, "three")):
            await replica.replicator.update("k", Text, lambda note, text=text: note.set(text))
            await replica.replicator.update("other", GCounter, GCounter.increment)
            await exchange(a, b)
            await exchange(b, a)
            versions.append((await replica.replicator.get("k", Text)).version)
        for version, text in zip(versions, ("one", "two", "three"), strict=True):
            for replica in (a, b):
                assert (await replica.replicator.get_past("k", Text, version)).value == text
        assert (await a.replicator.get_past("k", Text, VersionVector())).value == ""


async def test_the_value_at_an_earlier_time_can_be_read():
    async with running() as a:  # each look at its clock takes a microsecond
        for title in ("x", "y", "z"):
            await a.replicator.update("k", LWWRegister, lambda register, title=title: register.assign(title))
        seen = [
            (await a.replicator.get_past("k", LWWRegister, EPOCH + timedelta(microseconds=time))).value
            for time in range(100)
        ]
        assert list(dict.fromkeys(seen)) == [None, "x", "y", "z"]


async def test_a_version_whose_operations_were_deleted_is_refused():
    async with running(log_kept_bytes=0) as a:
        await a.replicator.update("k", GCounter, GCounter.increment)
        version = (await a.replicator.get("k", GCounter)).version
        await a.replicator.checkpoint()
        await a.replicator.update("k", GCounter, GCounter.increment)
        for until in (version, EPOCH, datetime.now(UTC)):
            with pytest.raises(VersionNotKeptError, match="'k'"):
                await a.replicator.get_past("k", GCounter, until)


async def test_a_version_that_has_not_arrived_is_refused():
    async with running() as a:
        await a.replicator.update("k", GCounter, GCounter.increment)
        with pytest.raises(VersionNotKeptError):
            await a.replicator.get_past("k", GCounter, VersionVector({"b~01": 1}))
        with pytest.raises(ValueError, match="no offset"):
            await a.replicator.get_past("k", GCounter, datetime(2026, 1, 1))
        with pytest.raises(TypeError, match="until"):
            await a.replicator.get_past("k", GCounter, 5)
