"""Removes secrets from URLs, for errors, logs and terminals."""

import re
from urllib.parse import unquote

SECRET_PARAMETERS = frozenset({"password", "sslpassword", "token"})

_URL = re.compile(r"""\b(\w+):(//?)(\S*[^\s'".,;:)])""")


def without_password(url: str) -> str:
    """Return a URL without passwords and tokens. A NATS URL can have a token in place of the user.

    A password may contain any character, encoded or not.
    """
    scheme, colon, rest = url.partition("://")
    if not colon:
        return url
    users, at, hosts = _split_credentials(rest)
    user, colon, _ = users.partition(":")
    if scheme == "nats" and not colon:
        user, at = "", ""
    hosts, mark, query = hosts.partition("?")
    kept = [each for each in query.split("&") if unquote(each.partition("=")[0]) not in SECRET_PARAMETERS]
    return f"{scheme}://{user}{at}{hosts}{mark if any(kept) else ''}{'&'.join(kept)}"


def without_passwords(text: str) -> str:
    """Return a text without the passwords of the URLs in it, also of those with a wrong scheme or only one slash.

    A name without a password stays, also for NATS: in a message it is what `without_password` has left.
    """
    return _URL.sub(lambda url: f"{url[1]}:{url[2]}{without_password(f'://{url[3]}')[3:]}", text)


def _split_credentials(rest: str) -> tuple[str, str, str]:
    """Split the part after the scheme at the "@" that ends the credentials, if there are any."""
    authority, slash, path = rest.partition("/")
    if "@" in authority:
        users, at, hosts = authority.rpartition("@")
        return users, at, f"{hosts}{slash}{path}"
    user, colon, password = authority.partition(":")
    if user and colon and not password.isdecimal():  # perhaps a password with a slash
        may_be_servers = user.startswith("[") or "," in user or re.match(r"\d*([,?]|$)", password)
        if "@" in (path.partition("?")[0] if may_be_servers else path):
            return rest.rpartition("@")
    return "", "", rest
