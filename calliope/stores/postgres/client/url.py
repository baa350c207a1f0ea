"""Splits the URL of a journal on PostgreSQL: a libpq URL that may also contain parameters of this library.

libpq has its own rules for URLs (https://www.postgresql.org/docs/current/libpq-connect.html#LIBPQ-CONNSTRING-URIS): a
URL may name several hosts or none, and a plus sign is not a space. So libpq gets its part exactly as the user wrote it.
"""

from urllib.parse import unquote, unquote_plus

OUR_PARAMETERS = frozenset({"schema", "readers", "timeout", "statement_timeout", "pooler"})
"""The parameters that libpq does not know."""


def split_url(url: str) -> tuple[str, dict[str, str]]:
    """Return the URL without our parameters, for libpq, and our decoded parameters."""
    query_at = url.find("?", _end_of_credentials(url))
    if query_at < 0:
        return url, {}
    ours: dict[str, str] = {}
    others: list[str] = []
    for parameter in url[query_at + 1 :].split("&"):
        name, _, value = parameter.partition("=")
        if unquote(name) in OUR_PARAMETERS:
            ours[unquote(name)] = unquote_plus(value)  # existing URLs may name a schema `my+orders`
        elif parameter:
            others.append(parameter)
    return url[:query_at] + ("?" + "&".join(others) if others else ""), ours


def _end_of_credentials(url: str) -> int:
    """Return where the hosts start. A password may contain a question mark."""
    begin = url.index("://") + 3
    at, slash = url.find("@", begin), url.find("/", begin)
    return at if at >= 0 and (slash < 0 or at < slash) else begin
