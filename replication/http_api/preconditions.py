"""The header `If-Match` (RFC 9110, section 13.1.1): a request is carried out only if its target has a certain version.

A proxy that compresses an answer changes its tag: nginx adds `W/`, and Caddy and Apache append an ending such as
`-gzip`. The changed tag still names exactly one version. So it counts, although the RFC asks for a strong comparison.
"""

import re
from collections.abc import Collection
from typing import NamedTuple

from aiohttp import web

from replication.http_api.answers import RefusedRequestError

_TAG = re.compile(r'"([^"]*)"')


class IfMatch(NamedTuple):
    """The condition of a request.

    Attributes:
        is_star: whether it is `*`: the target must exist, in any version.
        versions: otherwise, the versions of which the target must have one.
    """

    is_star: bool
    versions: frozenset[str]

    def check_version(self, key: str, version: str) -> None:
        """Refuse the request with status 412 unless the version of a key meets the condition."""
        if self.is_star or version in self.versions:
            return
        if not self.versions:
            raise RefusedRequestError(412, "If-Match names no version; send the ETag with its quotation marks, or *")
        raise RefusedRequestError(412, f"key {key!r:.100} has changed: it is no longer at the version in If-Match")


def if_match_in(request: web.Request) -> IfMatch | None:
    """Return the condition of a request, or None if it has none.

    `request.if_match` would ignore an empty header and all lines but the first, and mistake the tag `"*"` for `*`.
    """
    lines = request.headers.getall("If-Match", None)
    if lines is None:
        return None
    text = ",".join(lines)
    return IfMatch(text.strip() == "*", frozenset(map(version_in, _TAG.findall(text))))


def version_in(tag: str) -> str:
    """Return the version in a tag, without quotation marks and without what proxies have added."""
    return re.split("[-:;]", tag.removeprefix("W/").strip('"'))[0]  # a version has only hexadecimal digits


def refuse_unchecked_conditions(request: web.Request, checked: Collection[str]) -> None:
    """Refuse a change with a condition that its route does not check, because the client relies on that condition."""
    if request.method in ("GET", "HEAD"):
        return
    for name in ("If-Match", "If-None-Match"):
        if name in request.headers and name not in checked:
            raise RefusedRequestError(400, f"this route does not support the header {name}; nothing was changed")
