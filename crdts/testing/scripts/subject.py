"""`Subject`: a type under test, with the arguments of `check_convergence`."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from string import ascii_lowercase
from typing import Any

from hypothesis import strategies as st

from crdts.crdt import Crdt, crdt_type
from crdts.errors import CrdtError
from crdts.testing.history import History
from crdts.testing.steps import Commands


@dataclass
class Subject:
    """The arguments of `check_convergence`, and what a node can do with the type.

    Attributes:
        reads_clock: whether a call has asked for the time so far.
    """

    crdt_type: type[Any]
    commands: Commands
    specification: Callable[[History], Any] | None
    replicas: int
    refusals: tuple[type[Exception], ...]
    reads_clock: bool = False

    @cached_property
    def names(self) -> frozenset[str]:
        """The ids of the replicas that the author has asked for."""
        return frozenset(ascii_lowercase[: self.replicas])

    @cached_property
    def depends_on_replica(self) -> bool:
        """Whether a command is valid only for the replica for which it was drawn."""
        return not isinstance(self.commands, st.SearchStrategy)

    @cached_property
    def fits_node(self) -> bool:
        """Whether a node can hold the type. Any other class only offers the methods that the walks call."""
        return issubclass(self.crdt_type, Crdt)

    @cached_property
    def fits_map(self) -> bool:
        """Whether a map finds the type by its name. Another class may have taken that name."""
        try:
            return self.fits_node and crdt_type(self.crdt_type.type_name) is self.crdt_type
        except CrdtError:
            return False

    @cached_property
    def can_fold(self) -> bool:
        """Whether `stabilize` can change a state."""
        return any(getattr(self.crdt_type, name, None) is not getattr(Crdt, name) for name in ("stabilize", "_fold"))

    @cached_property
    def can_tidy(self) -> bool:
        """Whether `tidy` can have something to forget."""
        return self.fits_node and self.crdt_type._waste is not Crdt._waste  # noqa: SLF001 - as a node asks

    @cached_property
    def can_be_deleted(self) -> bool:
        """Whether the type has a reset. Without one it is still correct: a deletion is refused."""
        if not self.fits_node:
            return False
        try:
            return self.crdt_type("a").clear() is not None
        except Exception:
            return False


def refuses_maps(error: BaseException | None) -> bool:
    """Return whether an error says that a type cannot be inside a map, for example because it reads `replica_id`.

    Such a type is still correct as the value of a key, and inside a map it fails at once.
    """
    return error is not None and (type(error) is CrdtError or refuses_maps(error.__cause__))
