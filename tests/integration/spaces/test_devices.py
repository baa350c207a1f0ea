"""Which devices a hub admits, and what they may do."""

import os
import shutil
from dataclasses import dataclass, replace

import anyio
import pytest

from calliope import ReadOnlyJournalError, event
from crdts import LWWMap, ORSet, VersionVector
from replication import PeerRefusedError, QuorumTimeoutError, wire
from replication.core import messages
from replication.engine.greeting import OUR_GREETING
from replication.errors import ConnectionLostError
from replication.spaces import Device, Reader, SpaceError
from replication.transports.websocket import WebSocketTransport
from tests.helpers.waiting import until
from tests.integration.spaces.customers import Visit, visits
from tests.integration.spaces.hubs import (
    PATIENCE,
    QUICK,
    add,
    admitted,
    device,
    files_in,
    hub_in,
    items,
    items_at,
    told,
)

pytestmark = pytest.mark.anyio


async def refusal_of(hub, space: str, name: str, secret: str) -> str:
    transport = WebSocketTransport(name, cluster=space, secret=secret)
    try:
        with pytest.raises(PeerRefusedError) as refused:
            await transport.connect(hub.address)
    finally:
        await transport.aclose()
    return refused.value.reason


async def members_of(hub, space: str) -> dict[str, str]:
    async with hub.space(space) as opened:
        return {member.replica_id: member.state for member in await opened.node.members()}


async def test_devices_that_are_never_online_together_converge_and_get_nothing_of_another_space(tmp_path):
    async with hub_in(tmp_path, idle_seconds=0.05) as hub:
        ana, ben = await admitted(hub, "acme", "ana", "ben")
        [other] = await admitted(hub, "zeta", "ana")
        async with device(hub, "acme", "ana", ana) as node:
            await add(node, "milk", 2)
        await until(lambda: not hub.open_spaces)
        async with device(hub, "acme", "ben", ben) as node, device(hub, "zeta", "ana", other) as stranger:
            assert await items(node, 2) == {"milk"}
            assert await items(stranger, 2) == set()


async def test_wrong_secrets_and_unknown_names_get_one_answer_and_create_no_file(tmp_path, caplog):
    async with hub_in(tmp_path) as hub:
        ana, ben = await admitted(hub, "acme", "ana", "ben")
        [foreign] = await admitted(hub, "zeta", "ana")
        attempts = [("acme", "ana", "wrong"), ("acme", "ana", ben), ("acme", "ana", foreign), ("acme", "new", ana)]
        attempts += [(space, "ana", ana) for space in ("unknown", "../acme", "acme/", str(tmp_path / "x"), "ACME")]
        assert {await refusal_of(hub, *each) for each in attempts} == {"the secrets differ (says the other side)"}
        assert files_in(hub) == {"hub.lock"}
        assert [file.name for file in tmp_path.iterdir()] == ["hub"]
        assert not [secret for secret in (ana, ben, foreign) if secret in caplog.text]


async def test_a_revoked_device_is_disconnected_and_its_later_writes_arrive_under_no_name(tmp_path, caplog):
    async with hub_in(tmp_path) as hub:
        lost, spare = await admitted(hub, "acme", "lost", "spare")
        async with device(hub, "acme", "lost", lost, tmp_path / "lost.db") as node:
            await add(node, "before", 2)
            await hub.registry.revoke("acme", "lost")
            await add(node, "after")
            await told(caplog, "this device was revoked")
        assert (await members_of(hub, "acme"))["lost"] == "removed"
        assert "the secrets differ" in await refusal_of(hub, "acme", "other", lost)
        with pytest.raises(SpaceError, match="has or had a device 'lost'"):
            await hub.registry.add_device("acme", "lost")
        async with device(hub, "acme", "spare", spare, tmp_path / "lost.db"):
            await told(caplog, "writes of the removed device 'lost'")
        assert await items_at(hub, "acme") == {"before"}


@pytest.mark.parametrize("victim", ["ben", "hub"])
async def test_a_device_cannot_remove_another(tmp_path, caplog, victim):
    async with hub_in(tmp_path) as hub:
        secrets = await admitted(hub, "acme", "ana", "ben")
        async with device(hub, "acme", "ana", secrets[0]) as ana, device(hub, "acme", "ben", secrets[1]) as ben:
            await add(ana, "milk", 3)
            await ana.remove(victim)
            await told(caplog, f"has removed '{victim}', which only the hub may do")
            await add(ben, "tea", 2)
        assert "removed" not in (await members_of(hub, "acme")).values()


async def test_a_device_may_leave_and_the_others_continue(tmp_path):
    async with hub_in(tmp_path, idle_seconds=0.05) as hub:
        secrets = await admitted(hub, "acme", "ana", "ben")
        async with device(hub, "acme", "ana", secrets[0]) as ana, device(hub, "acme", "ben", secrets[1]) as ben:
            await add(ana, "milk", 3)
            await ana.leave(PATIENCE)
            await ben.replicator.update("items", ORSet, lambda each: each.add("tea"), replicas="all", timeout=PATIENCE)
            assert ben.refusals == 0
        await until(lambda: not hub.open_spaces)
        assert [each.state for each in await hub.registry.devices("acme")] == ["left", "admitted"]


async def test_neither_the_hub_nor_a_device_learns_an_address_to_dial(tmp_path):
    async with hub_in(tmp_path) as hub:
        secrets = await admitted(hub, "acme", "ana", "ben")
        async with (
            device(hub, "acme", "ana", secrets[0], listen="127.0.0.1:0") as ana,
            device(hub, "acme", "ben", secrets[1]) as ben,
            hub.space("acme") as acme,
        ):
            await add(ana, "milk", 3)
            assert {member.address for member in [*await acme.node.members(), *await ben.members()]} == {""}
            with pytest.raises(ValueError, match="a hub connects to no address"):
                acme.node.add_peer(ana.address)


async def test_a_reader_receives_everything_but_cannot_write_and_is_no_member(tmp_path):
    async with hub_in(tmp_path) as hub:
        [editor] = await admitted(hub, "prices", "editor")
        secret = await hub.registry.add_device("prices", "till", reader=True)
        async with device(hub, "prices", "editor", editor) as node:
            await add(node, "milk", 2)
            async with device(hub, "prices", "till", secret, kind=Reader) as reader:
                assert await items(reader, 2) == {"milk"}
                await add(node, "tea")
                await reader.replicator.wait_until("items", lambda each: "tea" in each.value, PATIENCE)
                with pytest.raises(ReadOnlyJournalError, match="'till' may only read"):
                    await add(reader, "gold")
                with pytest.raises(ReadOnlyJournalError):
                    await reader.journal.replicated_event_stream(
                        "chat", Said, replica_id="till", follows="observed"
                    ).persist(Said("x"))
                assert [member.replica_id for member in await reader.members()] == ["till", "hub"]
                assert set(await members_of(hub, "prices")) == {"hub", "editor"}
                await reader.leave(PATIENCE)
            assert await items(node, "all") == {"milk", "tea"}


async def test_an_absent_reader_does_not_block_tidying_and_a_present_one_writes_nothing(tmp_path):
    eager = replace(QUICK, garbage_bytes=0)
    async with hub_in(tmp_path, settings=eager) as hub:
        await hub.registry.add_space("prices")
        absent, present = [await hub.registry.add_device("prices", name, reader=True) for name in "ab"]
        async with device(hub, "prices", "a", absent, tmp_path / "a.db", Reader) as reader:
            await items(reader, 2)
        async with (
            hub.space("prices") as space,
            device(hub, "prices", "b", present, tmp_path / "b.db", Reader, settings=eager) as reader,
        ):
            keys = space.node.replicator
            await keys.update("map", LWWMap, lambda each: [each.assign(name, 1) for name in "xyz"])
            await keys.update("map", LWWMap, lambda each: [each.remove(name) for name in "xy"])
            await add(space.node, "soon gone")
            written = space.node.held
            await keys.checkpoint()
            await until(lambda: space.node.held != written)  # the operation `tidy`
            await keys.expire("items", 0.01)
            await items(reader, 2)
            await reader.replicator.checkpoint()
        for name, secret in (("a", absent), ("b", present)):
            async with device(hub, "prices", name, secret, tmp_path / f"{name}.db", Reader) as reader:
                assert (await reader.replicator.get("map", LWWMap, 2, PATIENCE)).value == {"z": 1}
                assert all(log.startswith("hub~") for log in (await reader.members())[0].vector)


async def test_a_reader_that_returns_after_the_log_was_compacted_gets_a_snapshot(tmp_path):
    async with hub_in(tmp_path) as hub:
        await hub.registry.add_space("prices")
        secret = await hub.registry.add_device("prices", "till", reader=True)
        async with hub.space("prices") as space:
            keys = space.node.replicator
            await add(space.node, "milk")
            async with device(hub, "prices", "till", secret, tmp_path / "till.db", Reader) as reader:
                assert await items(reader, 2) == {"milk"}
            known = space.node.held
            await add(space.node, "tea")
            for _ in range(12):
                await keys.update("photo", LWWMap, lambda each: each.assign("a", os.urandom(500_000)))
            await keys.checkpoint()
            await until(lambda: not known.descends(space.node.journal.store.floor))
            async with device(hub, "prices", "till", secret, tmp_path / "till.db", Reader) as reader:
                assert await items(reader, 2) == {"milk", "tea"}
                assert reader.refusals == 0


@pytest.mark.parametrize("is_online", [False, True])
async def test_a_reader_that_writes_anyway_is_refused_and_told_why(tmp_path, caplog, is_online):
    async with hub_in(tmp_path) as hub:
        await hub.registry.add_space("prices")
        secret = await hub.registry.add_device("prices", "till", reader=True)
        async with device(hub, "prices", "till", secret, peers=[]) as node:
            if not is_online:
                await add(node, "gold")
            node.add_peer(hub.address)
            if is_online:
                await items(node, 2)
                await add(node, "gold")
            await told(caplog, "may only read")
            with pytest.raises(QuorumTimeoutError, match="may only read"):
                await node.wait_until_held(2, 0.1)
        assert await items_at(hub, "prices") == set()


def digest(**fields) -> messages.Digest:
    return messages.Digest(messages.Row("till", 1, "till~0", VersionVector(), ""), VersionVector(), **fields)


@pytest.mark.parametrize(
    "message",
    [
        messages.SnapshotChunk(messages.Cursor(), VersionVector(), (), (), None),
        messages.Piece(1, 0, b"x"),
        messages.Fork("hub~0", 1, 1),
        digest(fences=(messages.Fence("hub", VersionVector()),)),
        digest(staged=VersionVector({"till~0": 1})),
    ],
    ids=["snapshot", "piece", "fork", "fence", "staged"],
)
async def test_other_messages_by_which_a_reader_could_change_the_space_close_its_connection(tmp_path, message):
    async with hub_in(tmp_path) as hub:
        await hub.registry.add_space("prices")
        secret = await hub.registry.add_device("prices", "till", reader=True)
        transport = WebSocketTransport("till", cluster="prices", secret=secret)
        connection = await transport.connect(hub.address)
        introducing = digest(introductions=(messages.Introduction("ghost", 1, ""),))
        for data in (OUR_GREETING.encoded(), wire.encode(introducing), wire.encode(message)):
            await connection.send(data)

        async def read_all() -> None:
            while True:
                await connection.receive()

        with anyio.fail_after(PATIENCE), pytest.raises(ConnectionLostError, match="this device"):
            await read_all()
        await transport.aclose()
        assert await members_of(hub, "prices") == {"hub": "alive"}


async def test_a_reader_may_send_back_what_the_hub_has_not_reported_yet(tmp_path):
    async with hub_in(tmp_path) as hub:
        await hub.registry.add_space("prices")
        secret = await hub.registry.add_device("prices", "till", reader=True)
        async with hub.space("prices") as prices:
            await add(prices.node, "milk")
            page = await prices.node.journal.store.read_log(have=VersionVector(), after=0, bytes_max=1)
        transport = WebSocketTransport("till", cluster="prices", secret=secret)
        connection = await transport.connect(hub.address)
        last = digest(fences=(messages.Fence("ghost", VersionVector()),))  # its refusal shows how far the hub has read
        await connection.send(OUR_GREETING.encoded())
        for message in digest(), messages.Entries(tuple(page.entries), 0), last:
            await connection.send(wire.encode(message))

        async def read_all() -> None:
            while True:
                await connection.receive()

        with anyio.fail_after(PATIENCE), pytest.raises(ConnectionLostError, match="has removed 'ghost'"):
            await read_all()
        await transport.aclose()


async def test_a_reader_cannot_have_keys(tmp_path):
    with pytest.raises(ValueError, match="a reader cannot have keys"):
        async with Reader.open("memory://", replica_id="till", keys=tmp_path / "keys.db"):
            pass


async def test_a_deleted_space_loses_its_files_and_does_not_come_back(tmp_path, caplog):
    async with hub_in(tmp_path, keys=True, marks=tmp_path / "marks") as hub:
        [secret] = await admitted(hub, "acme", "ana")
        async with device(hub, "acme", "ana", secret) as node:
            await add(node, "milk", 2)
            await hub.registry.delete_space("acme")
            await told(caplog, "the secrets differ")
        with pytest.raises(SpaceError, match="was deleted"):
            await hub.registry.add_space("acme")
        assert files_in(hub) == {"hub.lock", "spaces", "keys"}
        assert not list((tmp_path / "marks").iterdir())
        assert await hub.registry.spaces() == []


async def test_devices_refill_a_restored_space_and_a_revoked_one_stays_out(tmp_path):
    async with hub_in(tmp_path, idle_seconds=0.05) as hub:
        ana, lost = await admitted(hub, "acme", "ana", "lost")
        async with hub.space("acme") as acme:
            await add(acme.node, "old")
        await until(lambda: not hub.open_spaces)
        [space] = await hub.registry.spaces()
        shutil.copy(space.journal, tmp_path / "backup.db")
        async with device(hub, "acme", "ana", ana, tmp_path / "ana.db") as node, hub.space("acme") as acme:
            await add(acme.node, "of the hub", 2)
            async with device(hub, "acme", "lost", lost) as other:
                await add(other, "of the lost one", 3)
            await hub.registry.revoke("acme", "lost")
    shutil.copy(tmp_path / "backup.db", space.journal)
    space.journal.with_name("journal.db-mark").unlink()
    async with hub_in(tmp_path) as hub, hub.space("acme") as acme:
        await add(acme.node, "new")
        async with device(hub, "acme", "ana", ana, tmp_path / "ana.db") as node:
            assert await items(node, 2) == await items(acme.node, 2) == {"old", "of the hub", "of the lost one", "new"}
            assert not node.forks
        assert (await members_of(hub, "acme"))["lost"] == "removed"
        assert Device("lost", is_reader=False, state="revoked") in await hub.registry.devices("acme")


@event("spaces.said")
@dataclass(frozen=True)
class Said:
    text: str


async def test_a_person_is_forgotten_in_one_space_and_a_revoked_device_does_not_delay_that(tmp_path):
    async def addresses(node) -> list[str | None]:
        return [each.address async for each in visits(node).query()]

    async with hub_in(tmp_path, keys=True) as hub:
        for name in ("acme", "zeta"):
            [secret] = await admitted(hub, name, "ana")
            async with device(hub, name, "ana", secret, keys=tmp_path / f"{name}.keys") as node:
                await visits(node).persist(Visit("7", "Main Street"))
                await node.wait_until_held(2, PATIENCE)
        await hub.registry.revoke("acme", "ana")
        async with hub.space("acme") as acme, hub.space("zeta") as zeta:
            await acme.node.journal.forget("7")
            await acme.node.wait_until_forgotten("7", timeout=PATIENCE)
            assert (await addresses(acme.node), await addresses(zeta.node)) == ([None], ["Main Street"])
