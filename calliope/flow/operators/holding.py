"""The end of each stage that holds elements back. It reports to those who must know what became of the elements.

* An origin learns that the stage has passed on all elements; see `holder.py`.
* A `retry` downstream learns that closing the stage has dropped elements, which a queue cannot give again.
"""

from collections.abc import Callable, Sequence
from typing import Any

from calliope.flow.demand import Demand, Supplier, pull
from calliope.flow.holder import Holder
from calliope.flow.inlet import Inlet, Stage
from calliope.flow.operators.stages import attaching


class HoldingSupplier[T](Supplier[T]):
    """A stage that takes elements from upstream before its consumer takes them."""

    @property
    def is_empty(self) -> bool:
        """Whether it holds no element now."""
        raise NotImplementedError

    async def aclose(self) -> None:
        """See `Inlet.aclose`."""
        raise NotImplementedError


class HolderInlet[T](Supplier[T]):
    """Tells upstream that the elements of an inlet are held back.

    Args:
        inlet: a stage that holds elements, or an input whose consumer holds them until its next pull.
        passes_all: whether it emits every element before its end. If not, its elements never count as passed on.
    """

    def __init__(self, inlet: Inlet[T], *, passes_all: bool = True) -> None:
        self._inlet = inlet
        self._passes_all = passes_all
        self._holder = Holder()
        self._demand: Demand | None = None
        self._upstream_demand = Demand(0)
        self._has_emitted = False  # whether the last pull has returned elements, which later stages may still have

    async def supply(self, limit: int, demand: Demand) -> Sequence[T]:
        """Return the next elements of the inlet."""
        if demand is not self._demand:
            self._demand, self._upstream_demand = demand, demand.held_by(self._holder)
        self._has_emitted = False
        chunk = await pull(self._inlet, limit, self._upstream_demand)
        if chunk:
            self._has_emitted = True
        elif self._passes_all:
            self._holder.release(demand.holder)
        return chunk

    async def aclose(self) -> None:
        """Close the inlet."""
        demand, self._demand, self._upstream_demand = self._demand, None, Demand(0)
        if demand is not None and demand.iterators is not None:
            inlet = self._inlet
            if self._has_emitted or (isinstance(inlet, HoldingSupplier) and not inlet.is_empty):
                demand.iterators.note_loss()
        await self._inlet.aclose()


def holding(attach: Callable[[Inlet[Any]], HoldingSupplier[Any]], *, passes_all: bool = True) -> Stage:
    """Make a stage that holds elements back; see `attaching` and `HolderInlet`."""
    return attaching(lambda upstream: HolderInlet(attach(upstream), passes_all=passes_all))
