"""`Tokens`: what clients of the HTTP API must send. Two tokens are valid while one replaces the other."""

import hmac

TOKEN_BYTES_MIN = 16
"""A shorter token could be guessed."""


class Tokens:
    """The valid tokens of a server. Without any, clients need no token.

    Raises:
        ValueError, TypeError: as for `check_token`.
    """

    def __init__(self, *tokens: bytes) -> None:
        self._tokens = _checked(tokens)

    def __bool__(self) -> bool:
        return bool(self._tokens)

    def replace(self, token: bytes, *others: bytes) -> None:
        """Accept only these tokens from the next request on. Feeds that are open stay open.

        Raises:
            ValueError, TypeError: as for `check_token`; nothing was changed.
        """
        self._tokens = _checked((token, *others))

    def admit(self, given: bytes) -> bool:
        """Return whether a client has sent a valid token."""
        return any(hmac.compare_digest(given, token) for token in self._tokens)


def tokens_of(token: bytes | Tokens) -> Tokens:
    """Return the tokens that an argument stands for; empty bytes stand for none."""
    if isinstance(token, Tokens):
        return token
    return Tokens(token) if token else Tokens()


def _checked(tokens: tuple[bytes, ...]) -> tuple[bytes, ...]:
    for token in tokens:
        check_token(token)
    return tokens


def check_token(token: bytes) -> None:
    """Check one token.

    Raises:
        ValueError, TypeError: it is too short, or not bytes.
    """
    if not isinstance(token, bytes | bytearray):
        raise TypeError(f"a token must be bytes, not a {type(token).__name__}")
    if len(token) < TOKEN_BYTES_MIN:
        raise ValueError(f"the token must have at least {TOKEN_BYTES_MIN} bytes, not {len(token)}")
