"""`calliope node`: runs a replica as a service."""

import secrets
import signal
import sys
from collections.abc import AsyncIterable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import Any

import anyio
import click

from calliope.domain import Retention, RetentionRule
from calliope.journal import Journal
from calliope.runtime.background_tasks import owned
from calliope.shared_keys.stream import replica_id_of
from calliope.stores.opening import is_on_server, path_of
from replication.commands.credentials import (
    RELOADING,
    CredentialFiles,
    Credentials,
    access_of,
    access_options,
    log_mistakes,
)
from replication.commands.journals import VARIABLE, archive_option, changes_option, check_is_no_file, checked_arguments
from replication.commands.output import echo, log_to_terminal, note, progress
from replication.commands.own_token import add_own_token, kept_for_owner
from replication.commands.signals import received
from replication.core.settings import Settings
from replication.http_api.page.settings import PageSettings
from replication.http_api.server import checked_place, serving
from replication.http_api.tokens import Tokens
from replication.node import Node

HTTP_ADDRESS = "127.0.0.1:7400"

SECONDS_MAX = 10**9

ARCHIVE_DAYS_MAX = 10_000

LOG_LEVELS = ("debug", "info", "warning", "error")

compression_option = click.option(
    "--no-compression", is_flag=True, help="Neither send nor accept compressed messages between replicas."
)


def deletion_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options for `Settings.allow_deletions` and `Settings.keep_deleted_seconds`."""
    allowing = click.option(
        "--allow-deletions",
        is_flag=True,
        help="Carry out the members' deletions of replicated events. The first one ends rollbacks.",
    )
    keeping = click.option(
        "--keep-deleted",
        type=click.IntRange(1, SECONDS_MAX),
        default=int(Settings().keep_deleted_seconds),
        show_default=True,
        metavar="SECONDS",
        help="How long deleted events stay in the log for a member that is away.",
    )
    return allowing(keeping(command))


@click.command("node")
@click.option(
    "--data",
    "--journal",
    "-j",
    "data",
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
@click.option(
    "--proxy",
    envvar="CALLIOPE_PROXY",
    metavar="URL",
    help="Dial each --peer only through this HTTP proxy; none: ignore HTTPS_PROXY. [or CALLIOPE_PROXY]",
)
@click.option("--discover", is_flag=True, help="Find other replicas on the local network, and be found by them.")
@click.option("--cluster", default="calliope", show_default=True, metavar="NAME", help="The name of the cluster.")
@click.option("--move-from", metavar="NAME", help="Move the journal from this cluster to --cluster, with all its data.")
@click.option("--offline", is_flag=True, help="Connect to no replica, not even to remembered members.")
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
@access_options
@click.option(
    "--keys",
    envvar="CALLIOPE_KEYS",
    metavar="FILE",
    help="This replica's keys of personal data: a file, or a postgresql:// URL. [or CALLIOPE_KEYS]",
)
@click.option("--files", "files_folder", metavar="FOLDER", help="For the files of records.  [default: JOURNAL-files]")
@click.option("--keep-files/--no-keep-files", default=None, help="Download all files.  [default: with --listen]")
@click.option(
    "--local",
    multiple=True,
    metavar="PREFIX",
    help="Let other processes write plain streams with this prefix, which no other replica holds; repeatable.",
)
@archive_option
@click.option(
    "--archive-after-days",
    type=click.IntRange(0, ARCHIVE_DAYS_MAX),
    metavar="DAYS",
    help="Every hour, move older events to --archive; replicated ones once all members hold them.",
)
@click.option("--leave-on-stop", is_flag=True, help="At a stop, hand over all writes and leave the cluster for ever.")
@click.option(
    "--leave-timeout",
    type=click.IntRange(1, SECONDS_MAX),
    default=20,
    show_default=True,
    metavar="SECONDS",
    help="How long --leave-on-stop waits for a member that stays.",
)
@click.option("--abandon-keys", is_flag=True, help="Leave even if no other member has the keys of personal data.")
@click.option(
    "--remove-silent-after",
    type=click.IntRange(10, SECONDS_MAX),
    metavar="SECONDS",
    help="Remove a member that is silent for this long while a majority is heard.  [default: never]",
)
@deletion_options
@compression_option
@changes_option
@click.option("--log-level", type=click.Choice(LOG_LEVELS), default="info", show_default=True, help="What to log.")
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
    move_from: str | None,
    offline: bool,
    proxy: str | None = None,
    keys: str | None = None,
    files_folder: str | None = None,
    keep_files: bool | None = None,
    local: tuple[str, ...] = (),
    archive: str | None = None,
    archive_after_days: int | None = None,
    leave_on_stop: bool = False,
    leave_timeout: int = 20,
    abandon_keys: bool = False,
    remove_silent_after: int | None = None,
    http_rights_file: str | None = None,
    http_origins: tuple[str, ...] = (),
    http_access: str | None = None,
    no_http_token: bool = False,
    no_compression: bool = False,
    allow_deletions: bool = False,
    keep_deleted: float = Settings().keep_deleted_seconds,
) -> None:
    """Run a replica as a service, until SIGTERM or Ctrl-C.

    Other processes use it over HTTP: values, events, live feeds, /health, /ready and /metrics. GET / lists the routes.
    /ui is a web page that shows events, views and replicas. `calliope status` shows its cluster.

    Without --secret-file or TLS, the replica listens on and connects to loopback addresses only.

    Clients of the HTTP API send the header "Authorization: Bearer" with a token. Without --http-token-file,
    --http-rights-file or --http-access, the command serves on a loopback address only, and makes a token at each start.
    It keeps that token in ~/.calliope, where `calliope status` finds it, and prints how to use it.

    --tls-certificate, --tls-key and --tls-ca must be used together. Replicas then use TLS, and both sides must show a
    certificate signed by --tls-ca. A replica that others connect to needs a certificate for the host name or address
    that they use.

    SIGHUP reads the secret, the token and the TLS files again. To replace a secret or a token without downtime, write
    the new one to FILE.next, where it is valid too. When all replicas or clients have it, move FILE.next to FILE.
    """
    if archive_after_days is not None and archive is None:
        raise click.UsageError("--archive-after-days needs --archive.")
    if abandon_keys and not leave_on_stop:
        raise click.UsageError("--abandon-keys needs --leave-on-stop.")
    if offline and leave_on_stop:
        raise click.UsageError("--leave-on-stop needs a connection, so it cannot be used with --offline.")
    mistakes: list[str] = []
    with checked_arguments():
        for address in filter(None, (http, listen, announce, proxy, *peers, *http_origins)):
            check_is_no_file(address)
        files = CredentialFiles(secret_file, http_token_file, tls_certificate, tls_key, tls_ca, http_rights_file)
        credentials = files.read(mistakes.append)
        tokens = access_of(http_token_file, http_rights_file, http_origins, http_access, mistakes.append)
        own_token = add_own_token(tokens, http, is_open=no_http_token)
        checked_place(http, tokens)
        kept = data if is_on_server(data) else path_of(data)
        node = Node.open(
            data,
            replica_id=known_replica_id(kept) if replica_id is None else replica_id,
            listen=listen,
            announce=announce,
            peers=peers,
            discover=discover,
            cluster=cluster,
            move_from=move_from,
            offline=offline,
            secret=credentials.secrets or None,
            tls_server=credentials.tls.server,
            tls_client=credentials.tls.client,
            proxy=False if proxy == "none" else proxy,
            settings=Settings(
                remove_silent_after_seconds=remove_silent_after,
                compress=not no_compression,
                allow_deletions=allow_deletions,
                keep_deleted_seconds=keep_deleted,
            ),
            mark_file=mark_file,
            keys=keys,
            archive=archive,
            files=files_folder,
            keep_files=keep_files,
            local=local,
        )
    log_to_terminal(log_level.upper())
    log_mistakes(mistakes)
    progress.show("starting the node")
    reloading = partial(_reload_at_signals, files, credentials, node, tokens)
    served = serving(node, http, tokens, page=PageSettings(allow_changes))
    leave = partial(node.leave, leave_timeout, abandon_keys=abandon_keys) if leave_on_stop else None
    if anyio.run(_run, node, served, own_token, reloading, archive_after_days, leave) == signal.SIGINT:
        raise KeyboardInterrupt
    note("the node has stopped")


async def _run(
    node: Node,
    served: AbstractAsyncContextManager[str],
    own_token: str | None,
    reloading: Callable[[AsyncIterable[signal.Signals]], Coroutine[Any, Any, None]],
    archive_after_days: int | None,
    leave: Callable[[], Coroutine[Any, Any, None]] | None,
) -> signal.Signals:
    with received(signal.SIGTERM, signal.SIGINT) as signals, received(*RELOADING) as hangups:
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(node)
            if archive_after_days is not None:
                rule = RetentionRule("archive", older_than=timedelta(days=archive_after_days))
                await stack.enter_async_context(Retention(node.journal, rule).running())
            url = await stack.enter_async_context(served)
            lines = stack.enter_context(kept_for_owner(own_token, url))
            await stack.enter_async_context(owned(lambda: reloading(hangups)))
            place = f"listens at {node.address}" if node.address else "listens nowhere"
            for line in (f"{node.replica_id} {place}, HTTP at {url}", *lines):
                echo(line)
            sys.stdout.flush()
            progress.hide()
            stopped_by = await signals.receive()
            progress.show("stopping the node")
            if leave is not None:
                await leave()
            return stopped_by


async def _reload_at_signals(
    files: CredentialFiles, used: Credentials, node: Node, tokens: Tokens, signals: AsyncIterable[signal.Signals]
) -> None:
    async for _ in signals:
        used = await files.reload(node, tokens, used)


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
        return replica_id_of(store) if store.can_replicate else ""
