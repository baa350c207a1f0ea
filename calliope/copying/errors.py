"""The errors of copying; errors of the two journals are raised unchanged."""

from collections.abc import Sequence

from calliope.errors import CalliopeError


class CopyError(CalliopeError):
    """The copy is incomplete; copy again to continue."""


class CopyRefusedError(CopyError):
    """These journals or folders cannot be source and target; nothing was written."""


class CopyDiffersError(CopyError):
    """The copy differs from its source.

    Attributes:
        differences: descriptions of the differences; only the first ones if there are many.
    """

    def __init__(self, differences: Sequence[str]) -> None:
        self.differences = tuple(differences)
        super().__init__(f"the copy differs from its source: {self.differences[0]}")
