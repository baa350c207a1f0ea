"""`MissingExtraError`: lets the command line tell a missing extra from a bug in a user's module."""


class MissingExtraError(ModuleNotFoundError):
    """An optional library is not installed. The message says which extra has it."""
