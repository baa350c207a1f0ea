"""`Rights`: what a caller may do. `Need`: what a route requires of its caller."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, NamedTuple, get_args

from aiohttp import web

from calliope.limits import RESERVED
from replication.http_api.answers import RefusedRequestError

Level = Literal["read", "write", "manage"]

LEVELS: tuple[Level, ...] = get_args(Level)
"""Each level includes those before it."""


@dataclass(frozen=True, slots=True)
class Rights:
    """What a caller of the HTTP API may do.

    Attributes:
        level: "read"; "write": also change keys and append events; "manage": also remove members, change peers,
            take over followers, and use the buttons of the web page.
        prefix: the caller reaches only the keys and streams whose names begin with this text, and nothing that
            describes the whole node, such as metrics. Empty: no limit.

    Raises:
        ValueError, TypeError: the level is unknown, "manage" has a prefix, or the prefix covers reserved names.
    """

    level: Level
    prefix: str = ""

    def __post_init__(self) -> None:
        if self.level not in LEVELS:
            raise ValueError(f"the level must be 'read', 'write' or 'manage', not {self.level!r:.100}")
        if not isinstance(self.prefix, str):
            raise TypeError(f"the prefix must be a str, not {self.prefix!r:.100}")
        if self.prefix and self.level == "manage":
            raise ValueError(f"'manage' concerns the whole node, so it cannot have the prefix {self.prefix!r:.100}")
        # Calliope's own streams and keys name other streams and keys, and contain their data.
        if self.prefix and (RESERVED.startswith(self.prefix) or self.prefix.startswith(RESERVED)):
            raise ValueError(
                f"the prefix {self.prefix!r:.100} covers reserved names, which begin with {RESERVED!r}; "
                "choose another, for example one that ends with '/'"
            )

    def includes(self, level: Level) -> bool:
        """Return whether these rights have a level or a higher one."""
        return LEVELS.index(self.level) >= LEVELS.index(level)

    def covers(self, name: str) -> bool:
        """Return whether these rights reach a key or stream."""
        return name.startswith(self.prefix)


ALL_RIGHTS = Rights("manage")

RIGHTS = web.RequestKey("rights", Rights)
"""The rights of the caller. A request to an open route has none."""


class Need(NamedTuple):
    """What a route requires of its caller.

    Attributes:
        level: the lowest level that is enough; None: the route is open to every caller.
        scope: what the prefix of the caller must cover. "name": the key or stream that the request names. "node":
            everything. "prefix": nothing, because the handler limits its answer to the prefix.
        parameter: the parameter that has the name, unless the path has it.
    """

    level: Level | None
    scope: Literal["name", "prefix", "node"]
    parameter: str = "name"


OPEN = Need(None, "prefix")
ANY_CALLER = READ_PREFIX = Need("read", "prefix")
READ_NAME = Need("read", "name")
WRITE_NAME = Need("write", "name")
READ_ALL = Need("read", "node")
MANAGE = Need("manage", "node")


def needs[Handler](need: Need) -> Callable[[Handler], Handler]:
    """Declare what a route requires. A route without a declaration requires all rights."""

    def decorate(handler: Handler) -> Handler:
        handler.need = need  # type: ignore[attr-defined] # read by `needed_by`
        return handler

    return decorate


def needed_by(handler: object) -> Need | None:
    """Return what a route has declared that it requires, or None."""
    need = getattr(handler, "need", None)
    return need if isinstance(need, Need) else None


def check_covered(rights: Rights, name: str) -> None:
    """Refuse a request for a name outside the prefix, in the same way whether or not the name exists."""
    if not rights.covers(name):
        raise RefusedRequestError(
            403, f"this caller reaches only names that begin with {rights.prefix!r:.100}, not {name!r:.100}"
        )


def prefix_in(request: web.Request) -> str:
    """Return the beginning of the names that a request asks for, narrowed to those that its caller reaches.

    Raises:
        RefusedRequestError: the caller reaches none of them.
    """
    rights, asked = request[RIGHTS], request.query.get("prefix", "")
    if rights.prefix.startswith(asked):
        return rights.prefix
    check_covered(rights, asked)
    return asked
