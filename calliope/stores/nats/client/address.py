"""`NatsAddress`: the servers and the name of a journal, and the credentials of the user."""

import re
from dataclasses import dataclass
from urllib.parse import SplitResult, parse_qsl, unquote, urlencode, urlsplit, urlunsplit

from calliope.limits import checked_text

NAME_MAX = 64
"""The longest name of a journal, which is also the name of its JetStream stream, in characters."""

REPLICAS_MAX = 5
"""The maximum number of servers that can have a copy of a JetStream stream."""

TIMEOUT_SECONDS = 30.0
"""How long to wait for servers that do not answer, if the URL does not set `timeout`."""

TIMEOUT_SECONDS_MAX = 3_600.0

_NAME = re.compile(r"[A-Za-z0-9_-]+")


@dataclass(frozen=True, slots=True)
class NatsAddress:
    """The address of a journal.

    Attributes:
        servers: the URLs of servers of one cluster, without credentials.
        shown: the URL without passwords and tokens, for errors.
        name: the journal's name.
        user: the name of the user, or None.
        password: the password of the user, or None.
        token: a token that replaces the user name and password, or None.
        credentials: the path of a file with a user's credentials, or None.
        encrypted: whether connections use TLS.
        replicas: the number of servers that store each event, if the journal is created now.
        timeout_seconds: how long a caller waits for servers that do not answer.
        max_bytes: the size limit of each of the journal's streams, if it is created now; None for no limit.
    """

    servers: tuple[str, ...]
    shown: str
    name: str
    user: str | None = None
    password: str | None = None
    token: str | None = None
    credentials: str | None = None
    encrypted: bool = False
    replicas: int = 1
    timeout_seconds: float = TIMEOUT_SECONDS
    max_bytes: int | None = None

    @classmethod
    def parse(cls, url: str) -> NatsAddress:
        """Return the address in a URL: `nats://user:password@host:4222,host2:4222/name?replicas=3&timeout=30`.

        A token replaces `user:password` and has no colon. Further parameters are `max_bytes`, `tls` (yes or no) and
        `credentials` (the path of a file). Certificates are checked against those that OpenSSL trusts; SSL_CERT_FILE
        names others.

        Raises:
            ValueError: the URL is invalid.
        """
        parts = _split(url)
        shown = _without_secrets(url)
        who, _, hosts = parts.netloc.rpartition("@")
        servers = tuple(f"nats://{_checked_host(host, shown)}" for host in hosts.split(","))
        name = parts.path.removeprefix("/")
        if not _NAME.fullmatch(name) or len(name) > NAME_MAX:
            raise ValueError(
                f"the journal's name in {shown!r} must have 1 to {NAME_MAX} letters, digits, '_' and '-', not {name!r}"
            )
        user, colon, password = who.partition(":")
        parameters = dict(parse_qsl(parts.query, keep_blank_values=True))
        replicas = parameters.pop("replicas", "1")
        timeout = parameters.pop("timeout", str(TIMEOUT_SECONDS))
        encrypted = parameters.pop("tls", "no")
        credentials = parameters.pop("credentials", None)
        max_bytes = parameters.pop("max_bytes", None)
        if not (replicas.isdecimal() and 1 <= int(replicas) <= REPLICAS_MAX):
            raise ValueError(f"replicas must be from 1 to {REPLICAS_MAX}, not {replicas!r}")
        if encrypted not in ("yes", "no"):
            raise ValueError(f"tls must be 'yes' or 'no', not {encrypted!r}")
        if parameters:
            raise ValueError(f"{next(iter(parameters))!r} is not a parameter of a NATS URL: {shown!r}")
        if parts.fragment:
            raise ValueError(f"{shown!r} must not have a fragment")
        return cls(
            servers,
            shown,
            name,
            user=checked_text("user", unquote(user), 1_024) if colon else None,
            password=unquote(password) if colon else None,
            token=unquote(user) if who and not colon else None,
            credentials=credentials,
            encrypted=encrypted == "yes",
            replicas=int(replicas),
            timeout_seconds=_checked_seconds(timeout),
            max_bytes=None if max_bytes is None else _checked_bytes(max_bytes),
        )


def _split(url: str) -> SplitResult:
    """Split a URL. Newer Pythons reject a list of hosts with an IPv6 address, so they do not get the hosts."""
    scheme, _, rest = url.strip().partition("//")
    hosts = re.split("[/?#]", rest, maxsplit=1)[0]
    return urlsplit(f"{scheme}//host{rest.removeprefix(hosts)}")._replace(netloc=hosts)


def _checked_host(host: str, shown: str) -> str:
    try:
        parts = urlsplit(f"//{host}")
        port = 4222 if parts.port is None else parts.port
    except ValueError:
        parts, port = urlsplit(""), 0
    if not parts.hostname or not port or any(character in host for character in "*> \t"):
        raise ValueError(f"{shown!r} must name its servers as host or host:port, not {host!r}")
    named = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
    return f"{named}:{port}"


def _checked_seconds(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = 0.0
    if not 0.0 < seconds <= TIMEOUT_SECONDS_MAX:
        raise ValueError(f"timeout must be in seconds, above 0 and at most {TIMEOUT_SECONDS_MAX:.0f}, not {text!r}")
    return seconds


def _checked_bytes(text: str) -> int:
    if not (text.isdecimal() and 0 < int(text) < 2**63):  # the server reads a signed integer of 64 bits
        raise ValueError(f"max_bytes must be a number of bytes above 0, without a unit, not {text!r}")
    return int(text)


def _without_secrets(url: str) -> str:
    """Return a URL without its password or token."""
    parts = _split(url)
    who, at, hosts = parts.netloc.rpartition("@")
    user, colon, _ = who.partition(":")
    query = urlencode(parse_qsl(parts.query, keep_blank_values=True))
    return urlunsplit(parts._replace(netloc=f"{user}@{hosts}" if at and colon else hosts, query=query))
