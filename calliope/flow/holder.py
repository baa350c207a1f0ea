"""`Holder`: how the origin of elements learns whether a stage has passed them all on.

A handle on a replicated stream must know which of its events the program has got. A stage such as `buffer` takes
events early, and may never emit them. Following each element through every stage would slow all pipelines, and has no
answer for a stage that combines elements. So such a stage only says "I hold elements" in its demand, and at its end "I
have passed on all of them". Until then, the origin does not know.
"""

from typing import Protocol
from weakref import WeakSet


class Origin(Protocol):
    """An origin that keeps account of the elements that stages hold."""

    def release(self, holder: Holder, later: Holder | None) -> None:
        """Note that the elements of `holder` are now with `later`, or with the program if that is None."""
        ...


class Holder:
    """Stands for one run of a stage that takes elements before its consumer does.

    Attributes:
        origins: the origins that have given it elements. They are weak, because a live run can meet any number.
    """

    def __init__(self) -> None:
        self.origins = WeakSet[Origin]()

    def release(self, later: Holder | None) -> None:
        """Tell the origins that the stage has passed on all elements, to the next holder or to the program."""
        for origin in self.origins:
            origin.release(self, later)
