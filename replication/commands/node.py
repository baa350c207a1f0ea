"""`calliope node`: runs a replica as a service."""

import secrets
import signal
import sys
from contextlib import AsyncExitStack
from datetime import timedelta
from pathlib import Path

import anyio
import click

from calliope.domain import Retention, RetentionRule
from calliope.journal import Journal
from calliope.shared_keys.stream import replica_id_of
from calliope.stores.opening import is_on_server, path_of
from calliope.stores.replica_store import ReplicaStore
from replication.commands.journals import VARIABLE, archive_option, changes_option, checked_arguments
from replication.commands.output import echo, log_to_terminal
from replication.commands.signals import received
from replication.commands.tls import tls_contexts
from replication.http_api.page.settings import PageSettings
from replication.http_api.server import checked_place, serving
from replication.node import Node

HTTP_ADDRESS = "127.0.0.1:7400"

SECRET_FILE_BYTES_MAX = 64 * 1024

ARCHIVE_DAYS_MAX = 10_000

LOG_LEVELS = ("debug", "info", "warning", "error")


@click.command("node")
@click.option(
    "--data",
    required=True,
    envvar=VARIABLE,
    metavar="FILE",
    help=f"The journal: a file, or a postgresql:// or nats:// URL. [or {VARIABLE}]",
)
@click.option(
    "--replica-id",
    metavar="ID",
    help="The permanent id of this replica.  [default: its earlier id; at first the name of FILE and a random number]",
)
@click.option(
    "--mark-file", metavar="FILE", help="Lets the replica keep its log over reboots. Never restore this file."
)
@click.option("--listen", metavar="HOST:PORT", help="Where other replicas can connect; port 0: any free port.")
@click.option("--announce", metavar="ADDRESS", help="Where other replicas reach this one, if not at --listen.")
@click.option(
    "--peer",
    "peers",
    metavar="ADDRESS",
    multiple=True,
    help="Another replica: HOST:PORT or wss://HOST/PATH; repeatable.",
)
@click.option("--discover", is_flag=True, help="Find other replicas on the local network, and be found by them.")
@click.option("--cluster", default="calliope", show_default=True, metavar="NAME", help="The name of the cluster.")
@click.option("--secret-file", metavar="FILE", help="Contains the secret that all replicas of the cluster share.")
@click.option(
    "--tls-certificate", metavar="FILE", help="The certificate of this replica, in PEM, for TLS between replicas."
)
@click.option("--tls-key", metavar="FILE", help="The private key of the certificate, in PEM.")
@click.option("--tls-ca", metavar="FILE", help="The certificates of the authority that signs for the cluster, in PEM.")
@click.option(
    "--http", default=HTTP_ADDRESS, show_default=True, metavar="HOST:PORT", help="Where to serve the HTTP API."
)
@click.option("--http-token-file", metavar="FILE", help="Contains the token that clients of the HTTP API must send.")
@click.option(
    "--keys",
    envvar="CALLIOPE_KEYS",
    metavar="FILE",
    help="This replica's keys of personal data: a file, or a postgresql:// URL. [or CALLIOPE_KEYS]",
)
@archive_option
@click.option(
    "--archive-after-days",
    type=click.IntRange(0, ARCHIVE_DAYS_MAX),
    metavar="DAYS",
    help="Every hour, move older events to --archive; replicated ones once all members hold them.",
)
@changes_option
@click.option("--log-level", type=click.Choice(LOG_LEVELS), default="info", show_default=True)
def run_node(
    data: str,
    replica_id: str | None,
    listen: str | None,
    peers: tuple[str, ...],
    cluster: str,
    secret_file: str | None,
    tls_certificate: str | None,
    tls_key: str | None,
    tls_ca: str | None,
    http: str,
    http_token_file: str | None,
    log_level: str,
    *,
    discover: bool,
    allow_changes: bool,
    mark_file: str | None,
    announce: str | None,
    keys: str | None = None,
    archive: str | None = None,
    archive_after_days: int | None = None,
) -> None:
    """Run a replica as a service, until SIGTERM or Ctrl-C.

    Other processes use it over HTTP: values, events, live feeds, /health and /metrics. GET / lists the routes. /ui is a
    web page that shows events, views and replicas.
    `calliope status` shows its cluster.

    Without --secret-file or TLS, the replica listens on and connects to loopback addresses only. Without
    --http-token-file, it serves the HTTP API on a loopback address only. Clients send the header "Authorization:
    Bearer" with the token.

    --tls-certificate, --tls-key and --tls-ca must be used together. Replicas then use TLS, and both sides must show a
    certificate signed by --tls-ca. A replica that others connect to needs a certificate for the host name or address
    that they use.
    """
    if archive_after_days is not None and archive is None:
        raise click.UsageError("--archive-after-days needs --archive.")
    with checked_arguments():
        secret = None if secret_file is None else contents(secret_file)
        token = b"" if http_token_file is None else contents(http_token_file)
        checked_place(http, token)
        tls = tls_contexts(tls_certificate, tls_key, tls_ca)
        kept = data if is_on_server(data) else path_of(data)
        node = Node.open(
            data,
            replica_id=known_replica_id(kept) if replica_id is None else replica_id,
            listen=listen,
            announce=announce,
            peers=peers,
            discover=discover,
            cluster=cluster,
            secret=secret,
            tls_server=tls.server,
            tls_client=tls.client,
            mark_file=mark_file,
            keys=keys,
            archive=archive,
        )
    log_to_terminal(log_level.upper())
    if anyio.run(_run, node, http, token, PageSettings(allow_changes), archive_after_days) == signal.SIGINT:
        raise KeyboardInterrupt


async def _run(
    node: Node, http: str, token: bytes, page: PageSettings, archive_after_days: int | None
) -> signal.Signals:
    with received(signal.SIGTERM, signal.SIGINT) as signals:
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(node)
            if archive_after_days is not None:
                rule = RetentionRule("archive", older_than=timedelta(days=archive_after_days))
                await stack.enter_async_context(Retention(node.journal, rule).running())
            url = await stack.enter_async_context(serving(node, http, token, page=page))
            place = f"listens at {node.address}" if node.address else "listens nowhere"
            echo(f"{node.replica_id} {place}, HTTP at {url}")
            sys.stdout.flush()
            return await signals.receive()


def known_replica_id(kept: Path | str | None) -> str:
    """Return the replica id of a journal: its earlier id, or the name of the file and a random number.

    Args:
        kept: the file of the journal, or its URL if it is on a server; None: the journal is in memory.
    """
    is_there = kept.exists() if isinstance(kept, Path) else kept is not None
    known = anyio.run(_recorded_replica_id, kept) if is_there else ""
    name = kept.stem.replace("~", "-") if isinstance(kept, Path) else "replica"
    return known or f"{name}-{secrets.token_hex(4)}"


async def _recorded_replica_id(kept: Path | str | None) -> str:
    async with Journal.open(kept or "memory://") as journal:
        store = journal.store
        return replica_id_of(store) if isinstance(store, ReplicaStore) else ""


def contents(file: str) -> bytes:
    """Return the secret in a file, without the end of the line.

    Raises:
        ValueError: the file is empty, or too large for a secret.
        OSError: the file cannot be read.
    """
    with open(file, "rb") as opened:
        secret = opened.read(SECRET_FILE_BYTES_MAX + 1).strip()
    if not secret or len(secret) > SECRET_FILE_BYTES_MAX:
        what = "is empty" if not secret else f"has more than {SECRET_FILE_BYTES_MAX} bytes"
        raise ValueError(f"{file} {what}; it must contain a secret")
    return secret
