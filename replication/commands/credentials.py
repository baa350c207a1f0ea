"""The files with the secret, the token and the certificates of `calliope node`, which it reads again at SIGHUP.

A second secret or token is in a file of its own, FILE.next, because one secret may have several lines.
"""

import logging
import signal
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any, NamedTuple, TypeVar

import click

from replication.commands.tls import TlsContexts, tls_contexts
from replication.http_api.rights import LEVELS, Rights
from replication.http_api.tokens import Access, Token, Tokens, check_token, checked_tokens
from replication.node import Node

SECRET_FILE_BYTES_MAX = 64 * 1024

RELOADING = [number for number in signal.Signals if number.name == "SIGHUP"]
"""The signals at which a command reads its credentials again. Windows has none."""

Command = TypeVar("Command", bound=Callable[..., Any])

_log = logging.getLogger("calliope.replication")


class Credentials(NamedTuple):
    """What the files contain.

    Attributes:
        secrets: the valid secrets of the cluster; none without a file.
        tokens: the valid tokens of the HTTP API; none without a file.
        tls: the contexts for the certificates.
        pem: the contents of the TLS files. Contexts cannot be compared.
    """

    secrets: tuple[bytes, ...]
    tokens: tuple[bytes | Token, ...]
    tls: TlsContexts
    pem: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class CredentialFiles:
    """The files that the command line names; None for an option that was left out."""

    secret: str | None
    token: str | None
    certificate: str | None
    key: str | None
    authority: str | None
    rights: str | None = None

    def read(self) -> Credentials:
        """Read and check all files.

        Raises:
            ValueError, OSError: a file is invalid or cannot be read.
        """
        secrets, tokens = _with_next(self.secret), read_tokens(self.token, self.rights)
        files = self.certificate, self.key, self.authority
        # Read first: if a file changes in between, the next SIGHUP sees a difference.
        pem = tuple(Path(file).read_bytes() for file in files if file is not None and Path(file).is_file())
        return Credentials(tuple(secrets.values()), tokens, tls_contexts(*files), pem)

    async def reload(self, node: Node, tokens: Tokens, used: Credentials) -> Credentials:
        """Let a node and its HTTP API use what the files contain now, or else log why not. Return what is in use."""
        try:
            read = self.read()
        except (ValueError, OSError) as error:
            _log.error("the credentials were not replaced, and the earlier ones stay valid: %s", error)
            return used
        if self.token is not None or self.rights is not None:
            tokens.replace(*read.tokens)
        tls = TlsContexts(None, None) if read.pem == used.pem else read.tls  # new contexts close all connections
        await node.replace_credentials(secret=read.secrets or None, tls_server=tls.server, tls_client=tls.client)
        counts = len(read.secrets), len(read.tokens), "unchanged" if tls.server is None else "replaced"
        _log.info("the credentials were read again; secrets: %d, tokens: %d, certificates: %s", *counts)
        return read


def access_options(command: Command) -> Command:
    """Add the options that `access_of` takes, except --http-token-file, to a command."""
    options = [
        click.option(
            "--http-rights-file",
            metavar="FILE",
            help="Contains further tokens, each on a line: read, write or manage; the token; perhaps a prefix of the"
            " keys and streams that it reaches. SIGHUP reads it again.",
        ),
        click.option(
            "--http-origin",
            "http_origins",
            multiple=True,
            metavar="ORIGIN",
            help="Pages of this origin, such as https://app.example.org, may use the HTTP API; repeatable.",
        ),
        click.option(
            "--http-access",
            metavar="MODULE:FUNCTION",
            help="A function that takes an AccessRequest without a valid token, and returns its Rights or None.",
        ),
    ]
    for option in reversed(options):
        command = option(command)
    return command


def access_of(token_file: str | None, rights_file: str | None, origins: Iterable[str], function: str | None) -> Access:
    """Return the access that the options of a command describe.

    Raises:
        ValueError, TypeError, OSError: an option or a file is invalid, or a file cannot be read.
    """
    decide = None if function is None else function_named("--http-access", function)
    access = Access(origins=origins, decide=decide)
    if token_file is not None or rights_file is not None:  # a file without tokens admits no caller
        access.replace(*read_tokens(token_file, rights_file))
    return access


def users_module(name: str) -> ModuleType:
    """Import a module that an option names."""
    if "" not in sys.path:
        sys.path.insert(0, "")  # the user's modules are where the command runs, as with `python -m`
    return import_module(name)


def function_named(option: str, name: str) -> Any:
    """Return the function that an option names as MODULE:FUNCTION.

    Raises:
        ValueError, TypeError: there is no such function.
    """
    module, _, function = name.partition(":")
    try:
        found = getattr(users_module(module), function)
    except (ImportError, AttributeError, ValueError) as error:
        raise ValueError(f"{option} must be MODULE:FUNCTION, but {name!r} cannot be imported: {error}") from error
    if not callable(found):
        raise TypeError(f"{option} must name a function, not {found!r:.100}")
    return found


def read_tokens(token_file: str | None, rights_file: str | None) -> tuple[bytes | Token, ...]:
    """Return the tokens of --http-token-file and --http-rights-file.

    Raises:
        ValueError, OSError: a file is invalid or cannot be read.
    """
    with_all_rights = _with_next(token_file)
    for file, token in with_all_rights.items():
        try:
            check_token(token)
        except ValueError as error:
            raise ValueError(f"{file}: {error}") from None
    tokens = (*with_all_rights.values(), *(() if rights_file is None else _with_rights(rights_file)))
    checked_tokens(tokens)
    return tokens


def _with_rights(file: str) -> Iterator[Token]:
    for number, line in enumerate(Path(file).read_bytes().splitlines(), 1):
        words = line.strip().split(maxsplit=2)
        if not words or words[0].startswith(b"#"):
            continue
        level = next((level for level in LEVELS if level.encode() == words[0]), None)
        if level is None or len(words) < 2:  # the error does not quote the line, which may be a token
            raise ValueError(f"{file}, line {number}: expected read, write or manage, a token, and perhaps a prefix")
        try:
            yield Token(words[1], Rights(level, b"".join(words[2:]).decode()))
        except ValueError as error:
            raise ValueError(f"{file}, line {number}: {error}") from None


def _with_next(file: str | None) -> dict[str, bytes]:
    """Return the contents of a file, and of FILE.next if that exists."""
    if file is None:
        return {}
    found = {file: contents(file)}
    with suppress(FileNotFoundError):  # no replacement is under way
        found[f"{file}.next"] = contents(f"{file}.next")
    return found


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
