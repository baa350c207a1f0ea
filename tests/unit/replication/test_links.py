import asyncio
import itertools
import logging
from contextlib import asynccontextmanager

import anyio
import pytest

from calliope.flow import Backoff
from calliope.runtime.background_tasks import single_error
from calliope.testing import ManualClock
from replication.connections.links import ADDRESSES_MAX, Links
from replication.connections.serving import SIMULTANEOUS_SECONDS
from replication.errors import PeerError
from replication.transports.memory import MemoryNetwork
from replication.transports.protocol import Connection

pytestmark = pytest.mark.anyio

STEADY = Backoff(first_seconds=1.0, longest_seconds=60.0, jitter=0.0)


class Peer:
    """A replica with links that records its connected peers.

    Attributes:
        ends: served connections that have ended wait for it.
    """

    def __init__(
        self, network: MemoryNetwork, clock: ManualClock, replica_id: str, address: str, *dialled: str, **more
    ):
        self.history: list[str] = []
        self.at_once = self.most_at_once = 0
        self.ends = anyio.Event()
        self.ends.set()
        self.transport = network.transport(replica_id, address=address, **more)
        self.links = Links(
            self.transport,
            replica_id,
            self.serve,
            addresses=dialled,
            dialling=STEADY,
            refused=Backoff(first_seconds=30.0, longest_seconds=30.0, jitter=0.0),
            clock=clock,
            random=lambda: 0.0,
        )

    async def serve(self, connection: Connection) -> None:
        self.at_once += 1
        self.most_at_once = max(self.most_at_once, self.at_once)
        self.history.append(f"+{connection.replica_id}")
        try:
            await connection.send(b"greeting")
            while True:
                await connection.receive()
        finally:
            with anyio.CancelScope(shield=True):
                await self.ends.wait()
            self.history.append(f"-{connection.replica_id}")
            self.at_once -= 1

    @property
    def connected(self) -> list[str]:
        return sorted(self.links.connections)


@asynccontextmanager
async def running(clock: ManualClock, *peers: Peer):
    async with anyio.create_task_group() as group:
        for peer in peers:
            await group.start(peer.links.run)
        await clock.advance(0)
        yield group
        group.cancel_scope.cancel()


@pytest.fixture
def clock() -> ManualClock:
    return ManualClock()


@pytest.fixture
async def network():
    async with MemoryNetwork() as network:
        yield network


async def test_a_configured_address_is_dialled_and_both_sides_are_connected(network, clock):
    a, b = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B", "A")
    async with running(clock, a, b):
        assert (a.connected, b.connected) == (["b"], ["a"])
    assert (a.history, b.history) == (["+b", "-b"], ["+a", "-a"])


async def test_replicas_that_dial_in_turn_meet_behind_a_load_balancer_that_takes_them_in_turn(network, clock):
    a, b = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B")
    turns = itertools.cycle("AB")
    for peer in (a, b):
        peer.transport.connect = lambda _, connect=peer.transport.connect: connect(next(turns))
    async with running(clock, a, b):
        for peer in (a, b):
            peer.links.configure("balancer")
            await clock.advance(0.01)
        await clock.advance(60)
        assert (a.connected, b.connected) == (["b"], ["a"])


async def test_an_address_is_dialled_with_growing_pauses_until_it_answers(network, clock):
    a, b = Peer(network, clock, "a", "A", "B"), Peer(network, clock, "b", "B")
    async with running(clock, a):
        await clock.advance(6.5)  # tried at 0, 1 and 3 seconds; the next time is 7
        async with running(clock, b):
            await clock.advance(0.4)
            assert a.connected == []
            await clock.advance(0.1)
            assert a.connected == ["b"]


async def test_an_address_without_an_answer_is_logged_once_until_it_answers(network, clock, caplog):
    caplog.set_level(logging.INFO, "replication.connections.links")
    a, b = Peer(network, clock, "a", "A", "B"), Peer(network, clock, "b", "B")
    async with running(clock, a):
        await clock.advance(100)
        line = "no replica answered at B; retrying until a replica answers"
        assert caplog.messages == [line]
        async with running(clock, b):
            await clock.advance(60)
            assert a.connected == ["b"]
        await clock.advance(200)
        assert caplog.messages.count(line) == 2


async def test_a_connection_that_ends_is_made_again(network, clock):
    a, b = Peer(network, clock, "a", "A", "B"), Peer(network, clock, "b", "B")
    async with running(clock, b, a):
        network.cut("A", "B")
        await clock.advance(30)
        assert (a.connected, b.connected) == ([], [])
        network.heal()
        await clock.advance(60)
        assert (a.connected, b.connected) == (["b"], ["a"])
        assert a.history == ["+b", "-b", "+b"]


async def test_if_two_peers_dial_each_other_at_once_one_connection_stays(network, clock):
    a, b = Peer(network, clock, "a", "A", "B"), Peer(network, clock, "b", "B", "A")
    async with running(clock, a, b):
        await clock.advance(100)
        assert (a.connected, b.connected) == (["b"], ["a"])
        assert (a.most_at_once, b.most_at_once) == (1, 1)
        before = list(a.history), list(b.history)
        await clock.advance(1000)
        assert (a.history, b.history) == before  # it has settled
        assert len(network._connections) == 2  # the two ends of one connection


async def test_the_connection_that_the_smaller_id_dialled_stays(network, clock):
    a, b = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B")
    async with running(clock, a, b):
        b.links.add("A")
        await clock.advance(0)
        second = await a.transport.connect("B")  # as if a had dialled at the same moment
        await second.send(b"greeting")
        await clock.advance(0)
        assert await second.receive() == b"greeting"
        assert b.history == ["+a", "-a", "+a"]


async def test_when_a_peer_connects_again_its_older_connection_is_lost(network, clock):
    a, b = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B", "A")
    async with running(clock, a, b):
        await clock.advance(SIMULTANEOUS_SECONDS)
        restarted = network.transport("b", address="B2")
        connection = await restarted.connect("A")
        await connection.send(b"greeting")
        await clock.advance(0)
        assert await connection.receive() == b"greeting"
        assert a.history == ["+b", "-b", "+b"]
        assert a.most_at_once == 1


async def test_the_newest_of_three_connections_waits_until_the_first_is_over_too(network, clock):
    a, b = Peer(network, clock, "a", "a:1"), Peer(network, clock, "b", "b:1")
    a.ends = anyio.Event()
    async with running(clock, a, b):
        for _ in range(3):
            await clock.advance(SIMULTANEOUS_SECONDS + 1)
            await (await b.transport.connect("a:1")).send(b"greeting")
            await clock.advance(0)
        served = list(a.history)
        a.ends.set()
        await clock.advance(0)
        assert served == ["+b"]
        assert a.history == ["+b", "-b", "+b"]
        assert a.most_at_once == 1


async def test_an_address_that_is_our_own_is_forgotten(network, clock):
    a = Peer(network, clock, "a", "A", "A", "B")
    async with running(clock, a):
        assert a.links.addresses == ("B",)
        assert not a.links.add("A")


async def test_a_peer_that_refuses_is_dialled_slowly(network, clock):
    a = Peer(network, clock, "a", "A", "B")
    b = Peer(network, clock, "b", "B", cluster="another")
    async with running(clock, b, a):
        assert a.links.addresses == ("B",)
        await clock.advance(29)
        ours = Peer(network, clock, "b", "B")
        network.leave(b.transport, "B")
        async with running(clock, ours):
            await clock.advance(0.5)
            assert a.connected == []
            await clock.advance(1)
            assert a.connected == ["b"]


async def test_an_address_that_is_discarded_is_dialled_no_more_but_its_connection_stays(network, clock):
    a, b = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B")
    async with running(clock, a, b):
        b.links.add("A")
        await clock.advance(0)
        assert b.connected == ["a"]
        b.links.discard("A")
        await clock.advance(0)
        assert b.links.addresses == ()
        assert a.connected == ["b"]


@pytest.mark.parametrize("is_sought_first", [False, True])
async def test_a_silent_member_is_still_sought_after_its_announcement_has_expired(network, clock, is_sought_first):
    a, b = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B")
    steps = [lambda: b.links.add_discovered("A"), lambda: b.links.seek([("A", "a")])]
    async with running(clock, b):
        for step in reversed(steps) if is_sought_first else steps:
            step()
        b.links.discard("A")
        async with running(clock, a):
            await clock.advance(2)
            assert b.connected == ["a"]
        b.links.seek([])
        assert b.links.addresses == ()


async def test_an_address_that_is_announced_anew_is_dialled_although_its_last_replica_is_connected(network, clock):
    a, b, c = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B"), Peer(network, clock, "c", "C")
    async with running(clock, a, b, c):
        a.links.add_discovered("B")
        await clock.advance(0)
        connect = a.transport.connect
        a.transport.connect = lambda address: connect("C")  # the address passes to another device
        a.links.add_discovered("B")
        await clock.advance(0)
        assert a.connected == ["b", "c"]


async def test_ever_new_discovered_addresses_that_do_not_answer_log_one_line_a_minute(network, clock, caplog):
    caplog.set_level(logging.INFO)
    a = Peer(network, clock, "a", "A")
    async with running(clock, a):
        for number in range(10):
            a.links.add_discovered(f"nowhere-{number}")
            await clock.advance(0)
    assert len(caplog.messages) == 1


async def test_an_address_that_was_given_from_the_start_is_not_discarded(network, clock):
    b = Peer(network, clock, "b", "B", "A")
    async with running(clock, b):
        b.links.discard("A")
        assert b.links.addresses == ("A",)


@pytest.mark.slow
async def test_two_names_of_one_peer_make_one_connection(network, clock):
    a, b = Peer(network, clock, "a", "A", "B", "B2"), Peer(network, clock, "b", "B")
    network.listen(b.transport, "B2")
    async with running(clock, b, a):
        await clock.advance(100)
        before = list(a.history)
        await clock.advance(1000)
        assert a.connected == ["b"]
        assert a.history == before


async def test_the_number_of_dialled_addresses_is_bounded(network, clock):
    links = Links(network.transport("a", address="A"), "a", None, addresses=map(str, range(ADDRESSES_MAX)))
    assert links.add("0")
    assert not links.add("one more")


async def test_a_peer_that_breaks_the_protocol_loses_its_connection_and_others_keep_theirs(network, clock, caplog):
    class Strict(Peer):
        async def serve(self, connection: Connection) -> None:
            while await connection.receive() != b"nonsense":
                pass
            raise PeerError("this is nonsense")

    a, b, c = Strict(network, clock, "a", "A"), Peer(network, clock, "b", "B", "A"), Peer(network, clock, "c", "C", "A")
    async with running(clock, a, b, c):
        assert a.connected == ["b", "c"]
        await b.links.connections["a"].send(b"nonsense")
        await clock.advance(0)
        assert a.connected == ["c"]
        assert "peer b: this is nonsense" in caplog.text


async def test_an_error_of_our_own_ends_the_run(network, clock):
    async def serve(connection: Connection) -> None:
        raise LookupError("a bug of ours")

    a, b = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B", "A")
    a.links._serving._on_connection = serve
    with pytest.raises(LookupError, match="a bug of ours"), single_error():
        async with running(clock, a, b):
            await anyio.sleep_forever()


async def test_addresses_that_others_have_told_are_dialled_until_they_are_not_wanted_any_more(network, clock):
    a, b = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B")
    async with running(clock, a, b):
        a.links.seek([("B", "b")])
        await clock.advance(0)
        assert a.connected == ["b"]
        a.links.seek([])
        assert a.links.addresses == ()
        await clock.advance(0)
        assert a.connected == ["b"]  # the connection stays
        network.cut("A", "B")
        network.heal()
        await clock.advance(100)
        assert a.connected == []


async def test_a_loopback_address_that_another_machine_has_told_is_not_dialled(network, clock):
    far, near = Peer(network, clock, "a", "10.0.0.1:1"), Peer(network, clock, "b", "127.0.0.1:2")
    async with running(clock, far, near):
        for peer in (far, near):
            peer.links.seek([("127.0.0.1:1", "c"), ("10.0.0.9:1", "d")])
        assert far.links.addresses == ("10.0.0.9:1",)
        assert sorted(near.links.addresses) == ["10.0.0.9:1", "127.0.0.1:1"]


async def test_a_replica_without_any_address_dials_a_loopback_address_that_it_remembers(network, clock):
    device, hub = Peer(network, clock, "a", ""), Peer(network, clock, "b", "127.0.0.1:2")
    async with running(clock, device, hub):
        device.links.seek([("127.0.0.1:2", "b")])
        await clock.advance(0)
        assert device.connected == ["b"]


async def test_a_peer_that_connects_while_links_stop_is_not_served(network, clock):
    a, b, late = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B", "A"), Peer(network, clock, "c", "C")
    async with running(clock, b, late), running(clock, a) as group:
        await clock.advance(1)
        a.ends = anyio.Event()
        group.cancel_scope.cancel()
        with anyio.CancelScope(shield=True):
            await clock.advance(0)
            late.links.add("A")
            await clock.advance(0)
            a.ends.set()
    assert a.history == ["+b", "-b"]


async def test_a_peer_can_be_added_and_dropped_while_links_run(network, clock):
    a, b = Peer(network, clock, "a", "A"), Peer(network, clock, "b", "B")
    async with running(clock, a, b):
        assert a.links.configure("B")
        await clock.advance(0)
        assert (a.connected, a.links.configured) == (["b"], ("B",))
        a.links.discard("B")  # an announcement that ends says less than that
        assert a.links.addresses == ("B",)
        assert a.links.drop("B")
        await clock.advance(100)
        assert (a.connected, a.links.configured) == ([], ())
        a.links.seek([("B", "b")])
        assert a.links.addresses == ()  # whoever dropped it does not want it back
        assert not a.links.drop("B")
        assert a.links.configure("B")
        await clock.advance(0)
        assert a.connected == ["b"]


async def test_links_at_rest_dial_no_address(network, clock):
    a, b = Peer(network, clock, "a", "A", "B"), Peer(network, clock, "b", "B")
    async with running(clock, a):
        a.links.rest()
        async with running(clock, b):
            await clock.advance(100)
            assert not a.links.configure("C")
            assert (a.connected, a.links.addresses) == ([], ())


def balance(network: MemoryNetwork, peer: Peer, turns: str) -> None:
    """Let the address "service" lead a peer to each address of `turns` once, and then to the last one."""
    connect, left = peer.transport.connect, list(turns)

    async def through_the_service(address: str) -> Connection:
        return await connect(left.pop(0) if len(left) > 1 else left[0])

    peer.transport.connect = through_the_service


async def test_an_address_that_led_to_ourselves_is_dialled_again(network, clock):
    a, b = Peer(network, clock, "a", "A", "service"), Peer(network, clock, "b", "B")
    balance(network, a, "AAAB")
    async with running(clock, b, a):
        assert a.connected == []
        await clock.advance(1)
        assert a.connected == ["b"]


@pytest.mark.slow
async def test_pairs_that_found_each_other_behind_one_address_join_without_losing_a_connection(network, clock):
    pods = [Peer(network, clock, name, name.upper(), "service") for name in "abcd"]
    for pod, turns in zip(pods, ("BBABC", "BA", "CD", "C"), strict=True):
        balance(network, pod, turns)
    async with running(clock, *pods):
        await clock.advance(3)
        assert [pod.connected for pod in pods] == [["b", "c"], ["a"], ["a", "d"], ["c"]]
        before = [list(pod.history) for pod in pods]
        await clock.advance(1000)
        assert [pod.history for pod in pods] == before


async def test_only_the_member_is_accepted_at_its_old_address(network, clock, caplog):
    a, stranger, b = Peer(network, clock, "a", "A"), Peer(network, clock, "x", "B"), Peer(network, clock, "b", "B")
    async with running(clock, a):
        async with running(clock, stranger):
            a.links.seek([("B", "b")])
            await clock.advance(100)
        assert a.history == []
        assert "peer B: is 'x', not the member 'b'" in caplog.text
        async with running(clock, b):
            await clock.advance(60)
            assert a.connected == ["b"]


async def test_any_replica_is_accepted_at_an_old_address_that_is_configured(network, clock):
    a, successor = Peer(network, clock, "a", "A"), Peer(network, clock, "x", "B")
    async with running(clock, a, successor):
        a.links.seek([("B", "b")])
        await clock.advance(0)
        a.links.configure("B")
        await clock.advance(1)
        assert a.connected == ["x"]


@pytest.mark.event_loops("asyncio")
async def test_a_stray_cancellation_of_one_connection_ends_the_links_loudly(network, clock):
    async def cancelled(_: Connection) -> None:
        raise asyncio.CancelledError

    links = Links(network.transport("b", address="B"), "b", cancelled, addresses=["A"], clock=clock)
    async with running(clock, Peer(network, clock, "a", "A")):
        with pytest.raises(RuntimeError, match="can no longer reach its peers"), anyio.fail_after(60):
            await links.run()
