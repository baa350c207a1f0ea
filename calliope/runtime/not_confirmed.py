"""`NotConfirmedError`: lets the domain recognise an error of the package `replication`, which it must not import."""

from calliope.errors import CalliopeError


class NotConfirmedError(CalliopeError):
    """Too few replicas have confirmed a write.

    Attributes:
        is_temporary: whether a repetition can succeed.
    """

    is_temporary = True
