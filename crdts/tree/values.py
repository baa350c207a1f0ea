"""`ValuesOf`: lets code that was written for an `ORMap`, such as undo, change the values of a `Tree`."""
# ruff: noqa: SLF001 - this module is a part of the type

from typing import Any

from crdts.tree.tree import Tree


class ValuesOf:
    """The map of a tree's values, whose changes become operations of the tree. It also has those of hidden nodes."""

    def __init__(self, tree: Tree) -> None:
        self._tree, self.update = tree, tree.update

    def __getattr__(self, name: str) -> Any:
        return getattr(self._tree._parts, name)

    def __contains__(self, node: str) -> bool:
        return node in self._tree._parts

    def remove(self, node: str) -> None:
        """Leave a node without a value."""
        self._tree._change(lambda values: values.remove(node))
