# Type checkers cannot follow the lazy import in `__init__.py`.
from calliope.stores.postgres.store import IDLE_SECONDS, PostgresStore

__all__ = ["IDLE_SECONDS", "PostgresStore"]
