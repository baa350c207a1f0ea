"""Hosted and restricted accounts, and leaf nodes: what the manual says is enough."""

import base64
import json
import re
import secrets
from binascii import crc_hqx
from collections.abc import Iterator
from pathlib import Path

import nkeys
import pytest

from calliope import Journal, JournalFormatError, ReplicatedEventStream, StorageError, StorageFullError, UntypedEvent
from calliope.stores.nats.replica.redo import Redo
from crdts import GCounter
from replication import Node
from tests.helpers.nats import own_cluster, own_server
from tests.helpers.ports import reserved_port
from tests.helpers.waiting import until
from tests.integration.backups.shop import Bought
from tests.integration.nats.server_requests import PATIENCE_SECONDS, asked

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

MANUAL = Path(__file__).parents[3] / "docs/reference/details/nats.md"


def permissions(*purposes: str) -> dict[str, list[str]]:
    """Return the subjects in some rows of the manual's table."""
    rows = dict(re.findall(r"^\| ([^|]+) \| (.*) \|$", MANUAL.read_text().partition("## Permissions")[2], re.MULTILINE))
    [subscribe, *publish] = (re.findall(r"`([^` ]+)`", rows[each]) for each in ("subscribe, for everything", *purposes))
    return {"subscribe": subscribe, "publish": [subject for row in publish for subject in row]}


class Identity:
    """An operator, an account or a user, as `nsc` makes them."""

    def __init__(self, prefix: int) -> None:
        raw = bytes([nkeys.PREFIX_BYTE_SEED | prefix >> 5, (prefix & 31) << 3]) + secrets.token_bytes(32)
        self.seed = base64.b32encode(raw + crc_hqx(raw, 0).to_bytes(2, "little")).rstrip(b"=").decode()
        self._pair = nkeys.from_seed(bytearray(self.seed.encode()))
        self.key = self._pair.public_key.decode()

    def vouch_for(self, subject: Identity, kind: str, **claims: object) -> str:
        """Return a signed JWT."""
        body = {"iss": self.key, "sub": subject.key, "name": kind, "nats": {"type": kind, "version": 2, **claims}}
        parts = [json.dumps(each).encode() for each in ({"typ": "JWT", "alg": "ed25519-nkey"}, body)]
        signed = b".".join(base64.urlsafe_b64encode(part).rstrip(b"=") for part in parts)
        return (signed + b"." + base64.urlsafe_b64encode(self._pair.sign(signed)).rstrip(b"=")).decode()


def write_credentials(path: Path, account: Identity, allowed: dict[str, list[str]], max_payload: int = -1) -> Path:
    user = Identity(nkeys.PREFIX_BYTE_USER)
    rights = {"pub": {"allow": allowed["publish"]}, "sub": {"allow": allowed["subscribe"]}}
    token = account.vouch_for(user, "user", subs=-1, data=-1, payload=max_payload, **rights)
    path.write_text(
        f"-----BEGIN NATS USER JWT-----\n{token}\n------END NATS USER JWT------\n\n"
        f"-----BEGIN USER NKEY SEED-----\n{user.seed}\n------END USER NKEY SEED------\n"
    )
    return path


def hosting(account: Identity) -> str:
    """Return the configuration of a server with an operator. The account must limit the size of each stream."""
    operator, system = Identity(nkeys.PREFIX_BYTE_OPERATOR), Identity(nkeys.PREFIX_BYTE_ACCOUNT)
    unlimited = dict.fromkeys(("subs", "data", "payload", "conn"), -1)
    storage = {"disk_storage": 10**8, "streams": -1, "max_bytes_required": True}
    return (
        f"operator: {operator.vouch_for(operator, 'operator')}\nsystem_account: {system.key}\nresolver: MEMORY\n"
        f"resolver_preload {{\n{system.key}: {operator.vouch_for(system, 'account', limits=unlimited)}\n"
        f"{account.key}: {operator.vouch_for(account, 'account', limits=unlimited | storage)}\n}}"
    )


async def test_users_of_a_hosted_account_need_only_what_the_manual_names(tmp_path, caplog):
    account, read, write = Identity(nkeys.PREFIX_BYTE_ACCOUNT), "publish, to read", "publish, to write"
    with own_server(more=hosting(account)) as server:

        def url(*purposes: str, signer: Identity = account) -> str:
            path = write_credentials(tmp_path / secrets.token_hex(4), signer, permissions(*purposes))
            return f"{server.url}/orders?credentials={path}"

        creator = url(read, write, "publish, to create the journal")
        with pytest.raises(StorageError, match=r"Add the size limit .* \?max_bytes="):
            await Journal.open(creator).__aenter__()
        async with Journal.open(f"{creator}&max_bytes=10000000"):
            pass
        async with Node.open(url(read, write, "publish, to run a node"), replica_id="one") as node:
            await node.replicator.update("visits", GCounter, GCounter.increment)
        async with Journal.open(url(read, write)) as journal:
            await journal.event_stream("a", Bought).persist(Bought("tea"), event_id="one")
        async with Journal.open(url(read), read_only=True) as journal:
            assert await journal.event_stream("a", Bought).query().run_collect() == [Bought("tea")]
        with pytest.raises(StorageError, match="Authorization Violation"):
            await Journal.open(url(read, signer=Identity(nkeys.PREFIX_BYTE_ACCOUNT))).__aenter__()
        with pytest.raises(StorageError, match="No such file"):
            await Journal.open(f"{server.url}/orders?credentials={tmp_path}/missing").__aenter__()
    assert caplog.text == ""


@pytest.fixture
def users(tmp_path) -> Iterator[tuple[str, str]]:
    """The URLs of one journal for a user that writes, and for a user that only reads."""
    account = Identity(nkeys.PREFIX_BYTE_ACCOUNT)
    writing = permissions("publish, to read", "publish, to write", "publish, to create the journal")
    writer = write_credentials(tmp_path / "writer", account, writing)
    reader = write_credentials(tmp_path / "reader", account, permissions("publish, to read"))
    with own_server(more=hosting(account)) as server:
        url = f"{server.url}/orders?max_bytes=10000000&timeout={PATIENCE_SECONDS}&credentials="
        yield f"{url}{writer}", f"{url}{reader}"


def purchases(journal: Journal) -> ReplicatedEventStream[Bought]:
    return journal.replicated_event_stream("a", Bought, replica_id="till", follows="journal")


async def die(*_arguments, **_options):
    raise StorageError("the process has died")


@pytest.mark.parametrize(("step", "items"), [("_add", ["tea"]), ("_note", ["tea", "milk"])])
async def test_a_user_that_only_reads_opens_a_journal_with_an_unfinished_write(users, monkeypatch, step, items):
    """The writer was killed after its commit, or is still at work. Only a user that may write can complete that."""
    writer, reader = users
    async with Journal.open(writer) as journal:
        await purchases(journal).persist(Bought("tea"))
        monkeypatch.setattr(Redo, step, die)
        with pytest.raises(StorageError, match="is in the replica's log"):
            await purchases(journal).persist(Bought("milk"))
    monkeypatch.undo()

    async with Journal.open(reader, read_only=True) as reading:
        assert await purchases(reading).query().run_collect() == [Bought(item) for item in items]
        async with Journal.open(writer):
            assert await purchases(reading).query().run_collect() == [Bought("tea"), Bought("milk")]
    async with Journal.open(reader) as journal:
        with pytest.raises(JournalFormatError, match="permissions violation"):
            await purchases(journal).persist(Bought("rice"))


async def test_a_user_that_only_reads_cannot_open_a_journal_with_half_of_a_write(users, monkeypatch):
    (writer, reader), large, stored = users, [Bought("x" * 600_000)] * 2, Redo._stored

    async def only_once(*arguments):
        monkeypatch.setattr(Redo, "_stored", die)
        return await stored(*arguments)

    monkeypatch.setattr("calliope.stores.nats.replica.redo.BATCH_MESSAGES_MAX", 1)
    monkeypatch.setattr(Redo, "_stored", only_once)
    async with Journal.open(writer) as journal:
        with pytest.raises(StorageError, match="is in the replica's log"):
            await purchases(journal).persist(large)
    monkeypatch.undo()

    with pytest.raises(JournalFormatError, match="permissions violation"):
        await Journal.open(reader, read_only=True).__aenter__()
    async with Journal.open(writer), Journal.open(reader, read_only=True) as reading:
        assert await purchases(reading).query().run_collect() == large


async def test_the_max_payload_of_a_user_counts_too(tmp_path):
    account = Identity(nkeys.PREFIX_BYTE_ACCOUNT)
    allowed = permissions("publish, to read", "publish, to write", "publish, to create the journal")
    path = write_credentials(tmp_path / "ada", account, allowed, max_payload=20_000)
    with own_server(more=hosting(account)) as server:
        async with Journal.open(f"{server.url}/orders?credentials={path}&max_bytes=10000000") as journal:
            stream, fitting = journal.event_stream("a", Bought), [Bought("x" * 15_000)] * 3
            await stream.persist(fitting)
            with pytest.raises(StorageError, match="accepts only 20000 bytes"):
                await stream.persist(Bought("x" * 20_000))
            assert await stream.query().run_collect() == fitting


@pytest.mark.parametrize("replicas", [1, 3])
async def test_a_request_that_exceeds_max_bytes_is_refused_as_a_whole(replicas):
    with own_server() if replicas == 1 else own_cluster() as servers:
        url = f"{servers.url}/orders?max_bytes=3000000&replicas={replicas}&timeout={PATIENCE_SECONDS}"
        async with Journal.open(url) as journal:
            stream, large = journal.event_stream("a", UntypedEvent), UntypedEvent("Large", "x" * 400_000)
            await stream.persist(large)
            with pytest.raises(StorageFullError, match="nothing was written"):
                await stream.persist([large] * 10)  # several messages, of which the first ones would fit
            await stream.persist(UntypedEvent("Small", 1))
            assert await stream.query().run_collect() == [large, UntypedEvent("Small", 1)]


async def test_a_name_that_another_domain_uses_is_refused():
    with (
        reserved_port() as port,
        own_server(jetstream="domain: office", more=f"leafnodes {{ listen: 127.0.0.1:{port} }}") as office,
    ):
        async with Journal.open(f"{office.url}/orders") as journal:
            remote = f'leafnodes {{ remotes: [{{ url: "nats://127.0.0.1:{port}" }}] }}'
            with own_server(jetstream="domain: shop", more=remote, name="shop") as shop:
                await until(lambda: "calliope.orders.e" in json.dumps(shop.monitored("leafz?subs=1")))
                with pytest.raises(JournalFormatError, match="another JetStream domain; nothing was created"):
                    await Journal.open(f"{shop.url}/orders").__aenter__()
                assert (await asked(f"{shop.url}/", "$JS.API.STREAM.NAMES", {}))["total"] == 0
                async with Journal.open(f"{shop.url}/sales") as other:
                    await other.event_stream("a", Bought).persist(Bought("tea"))
            assert await journal.head() == 0
