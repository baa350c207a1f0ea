"""The files with the secret, the token and the certificates of `calliope node`, which it reads again at SIGHUP.

A second secret or token is in a file of its own, FILE.next, because one secret may have several lines.
"""

import logging
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from replication.commands.tls import TlsContexts, tls_contexts
from replication.http_api.tokens import Tokens, check_token
from replication.node import Node

SECRET_FILE_BYTES_MAX = 64 * 1024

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
    tokens: tuple[bytes, ...]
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

    def read(self) -> Credentials:
        """Read and check all files.

        Raises:
            ValueError, OSError: a file is invalid or cannot be read.
        """
        secrets, tokens = _with_next(self.secret), _with_next(self.token)
        for file, token in tokens.items():
            try:
                check_token(token)
            except ValueError as error:
                raise ValueError(f"{file}: {error}") from None
        files = self.certificate, self.key, self.authority
        # Read first: if a file changes in between, the next SIGHUP sees a difference.
        pem = tuple(Path(file).read_bytes() for file in files if file is not None and Path(file).is_file())
        return Credentials(tuple(secrets.values()), tuple(tokens.values()), tls_contexts(*files), pem)

    async def reload(self, node: Node, tokens: Tokens, used: Credentials) -> Credentials:
        """Let a node and its HTTP API use what the files contain now, or else log why not. Return what is in use."""
        try:
            read = self.read()
        except (ValueError, OSError) as error:
            _log.error("the credentials were not replaced, and the earlier ones stay valid: %s", error)
            return used
        if read.tokens:
            tokens.replace(*read.tokens)
        tls = TlsContexts(None, None) if read.pem == used.pem else read.tls  # new contexts close all connections
        await node.replace_credentials(secret=read.secrets or None, tls_server=tls.server, tls_client=tls.client)
        counts = len(read.secrets), len(read.tokens), "unchanged" if tls.server is None else "replaced"
        _log.info("the credentials were read again; secrets: %d, tokens: %d, certificates: %s", *counts)
        return read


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
