"""`NotArrivedError`: lets the domain recognise an error of the package `replication`, which it must not import."""

from calliope.errors import CalliopeError


class NotArrivedError(CalliopeError):
    """Something that one event refers to is still on its way, such as a file. Other events do not depend on it."""
