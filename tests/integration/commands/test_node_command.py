"""`calliope node` and `calliope status` as processes: used over HTTP, ended, killed and restarted."""

import json
import signal
import ssl
from collections.abc import Iterator
from dataclasses import make_dataclass
from pathlib import Path
from typing import Any

import aiohttp
import anyio
import pytest

from calliope import Journal, UntypedEvent
from replication import Node
from replication.records import File, Records
from replication.transports.websocket import PATH
from tests.integration.commands.machines import (
    PATIENCE_SECONDS,
    Machine,
    Service,
    asked,
    write_certificate,
)
from tests.unit.personal.people import ADA, Registered
from tests.unit.personal.replicas import emails, people

pytestmark = pytest.mark.event_loops("asyncio")


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    """Return a launcher that starts processes in this test's folder."""
    started = Machine(tmp_path)
    yield started
    started.end()


@pytest.mark.anyio
@pytest.mark.soak
async def test_two_nodes_are_driven_over_http_ended_killed_and_started_again(machine: Machine) -> None:
    (machine.folder / "secret").write_text("of the cluster\n")
    write_certificate(machine.folder)
    tls = ["--tls-certificate", "certificate.pem", "--tls-key", "key.pem", "--tls-ca", "ca.pem"]
    common = ["--secret-file", "secret", *tls, "--cluster", "shop", "--http", "127.0.0.1:0", "--no-http-token"]
    started = machine.begin("node", "--data", "b.db", "--replica-id", "berlin", "--listen", "127.0.0.1:0", *common)
    berlin = Service(started)
    to_berlin = ["node", "--data", "lisbon.db", "--listen", "127.0.0.1:0", *common, "--peer"]
    lisbon = Service(machine.begin(*to_berlin, berlin.address))
    assert (berlin.replica_id, lisbon.replica_id[:7]) == ("berlin", "lisbon-")

    timeout = aiohttp.ClientTimeout(total=PATIENCE_SECONDS)
    async with aiohttp.ClientSession(timeout=timeout) as session:
        knows_the_authority = ssl.create_default_context(cafile=machine.folder / "ca.pem")
        for scheme in ("http", "https"):
            with pytest.raises((aiohttp.ClientError, ConnectionError)):  # a client needs a certificate
                await session.ws_connect(f"{scheme}://{berlin.address}{PATH}", ssl=knows_the_authority)
        increment = {"type": "GCounter", "method": "increment", "arguments": [5], "replicas": 2, "timeout": 60}
        await asked(session.post(f"{berlin.url}/keys/visits", json=increment))
        milk = {"type": "ORSet", "method": "add", "arguments": ["milk"], "replicas": "all", "timeout": 60}
        done = await asked(session.post(f"{lisbon.url}/keys/cart", json=milk))
        await asked(session.get(f"{berlin.url}/keys/cart?timeout=60&version={done['version']}"))
        async with session.get(f"{lisbon.url}/feed") as feed:
            said = {"type": "Said", "data": {"text": "hello"}, "event_id": "said-1"}
            first = await asked(session.post(f"{berlin.url}/streams/room/events", json=said))
            arrived = await first_event(feed)
            assert (arrived["id"], arrived["data"], arrived["replica_id"]) == ("said-1", {"text": "hello"}, "berlin")

            code, logged = await anyio.to_thread.run_sync(lisbon.end, signal.SIGTERM)
            assert (code, "Traceback" in logged) == (0, False), logged
            assert (await feed.content.read()).strip() == b"", "a feed ends with its node"
        await asked(session.post(f"{berlin.url}/keys/visits", json={**increment, "replicas": 1}))

        berlin.end(signal.SIGKILL)
        berlin = Service(machine.begin("node", "--data", "b.db", "--listen", "127.0.0.1:0", *common))
        assert berlin.replica_id == "berlin", "a file knows whose it is"
        lisbon = Service(machine.begin(*to_berlin, berlin.address))
        for service in (berlin, lisbon):
            assert (await asked(session.get(f"{service.url}/keys/visits?replicas=2&timeout=60")))["value"] == 10
            assert (await asked(session.get(f"{service.url}/keys/cart")))["value"] == ["milk"]
            [event] = (await asked(session.get(f"{service.url}/events")))["events"]
            assert (event["id"], event["data"]) == ("said-1", {"text": "hello"})
        repeated = await asked(session.post(f"{berlin.url}/streams/room/events", json=said))
        assert repeated["sequence_number"] == first["sequence_number"], "asked again, done once"

    code, output, errors = machine.run("status", berlin.url, "--keys", "1")
    assert code == 0, errors
    lines = output.splitlines()
    assert lines[0] == f"node berlin ok at {berlin.address}"
    assert [line.split("  ")[:2] for line in lines[1:]] == [
        ["member", "berlin"],
        ["member", lisbon.replica_id],
        ["key", "cart"],
        ["key", "…"],
    ]
    assert lines[3] == 'key  cart  ORSet  ["milk"]'
    assert berlin.end(signal.SIGINT)[0] == 130


async def first_event(feed: aiohttp.ClientResponse) -> Any:
    while not (line := (await feed.content.readline())).strip():
        assert line, "the feed has ended"
    return json.loads(line)


@pytest.mark.soak
@pytest.mark.anyio
async def test_a_node_with_keys_passes_them_on_when_their_maker_is_gone(machine: Machine) -> None:
    places = ["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"]
    hub = Service(machine.begin("node", "--data", "hub.db", "--keys", "keys.db", *places))
    async with Node.open("memory://", replica_id="a", peers=[hub.address], keys="memory://") as a:
        await people(a).persist(Registered("ada", ADA))
        await a.wait_until_held(2, PATIENCE_SECONDS)
    async with Node.open("memory://", replica_id="b", peers=[hub.address], keys="memory://") as b:
        assert await emails(b, 1) == [ADA]


@pytest.mark.soak
@pytest.mark.anyio
async def test_a_node_archives_old_replicated_events(machine: Machine) -> None:
    command = ["node", "--data", "b.db", "--http", "127.0.0.1:0", "--archive-after-days", "30"]
    assert "needs --archive" in machine.run(*command)[2]
    async with Journal.open(machine.folder / "b.db", clock=lambda: 0) as journal:
        await journal.replicated_event_stream("r", UntypedEvent, replica_id="b", follows="observed").persist(
            [UntypedEvent("Said", 1)] * 2
        )
        Service(machine.begin(*command, "--archive", "old.db"))
        with anyio.fail_after(PATIENCE_SECONDS):
            ledger = await journal.event_stream("calliope:removed", UntypedEvent).live_query().run_first()
    assert [gap["stream_id"] for gap in ledger.data["gaps"]] == ["r"]


@pytest.mark.soak
@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_a_node_keeps_files_in_the_given_folder(machine: Machine) -> None:
    job = make_dataclass("Job", [("photo", File)])
    node = Node.open(machine.folder / "a.db", replica_id="a", listen="127.0.0.1:0")
    async with node, Records.open(node, machine.folder / "index.db") as records:
        photo = await node.files.add(b"pump")
        await (await records.collection("jobs", job)).insert(job(photo))
        options = ["--peer", node.address, "--files", "photos", "--keep-files"]
        Service(machine.begin("node", "--data", "b.db", "--http", "127.0.0.1:0", *options))
        await node.sync(PATIENCE_SECONDS)
    assert (machine.folder / "photos" / photo.id).read_bytes() == b"pump"


@pytest.mark.anyio
async def test_other_processes_of_a_listening_node_write_only_its_local_streams(machine: Machine) -> None:
    places = ["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"]
    Service(machine.begin("node", "--data", "a.db", *places, "--local", "cache-"))
    async with Journal.open(machine.folder / "a.db") as journal:
        await journal.event_stream("cache-1", UntypedEvent).persist(UntypedEvent("Noted", {}))
        with pytest.raises(ValueError, match="calliope node --local"):
            await journal.event_stream("order-1", UntypedEvent).persist(UntypedEvent("Noted", {}))
