"""`View`: a document as it is read from its cells.

A view never changes. The next one shares all nodes that are not above a changed cell. So a small change costs little,
and copies of a document share their view, also between threads.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from crdts.json_document.atomic import Place, atomic_value, is_atomic, place_of
from crdts.json_document.cells import MISSING, POSITION, ROOT, is_container, key_of, parent_of, text_name
from crdts.tree.positions import Rank, rank_of


class Node(NamedTuple):
    """What is stored at a path and below it.

    Attributes:
        content: The content of its cell, or `MISSING`.
        value: Its plain value, or `MISSING`.
        key: Its key, if it is an entry of a dict.
        rank: Its rank, if it is an item with a position. The second part of a rank is the item's path.
        children: The nodes directly below it by their paths, also those that are not shown.
        ranks: If it is a list, the ranks of its items in order.
        orphans: The paths below it that cannot be shown again, nor can anything below these.
    """

    content: Any = MISSING
    value: Any = MISSING
    key: str | None = None
    rank: Rank | None = None
    children: Mapping[str, Node] = {}
    ranks: Sequence[Rank] = ()
    orphans: tuple[str, ...] = ()

    def child(self, path: str) -> Node:
        """Return a node directly below; `NOTHING` if there is none."""
        return self.children.get(path, NOTHING)

    def below(self) -> Iterator[str]:
        """Yield the paths of all cells below it."""
        for path, child in self.children.items():
            if child.content is not MISSING:
                yield path
            yield from child.below()


NOTHING = Node()


class View(NamedTuple):
    """A document at one moment.

    Attributes:
        root: The node of the whole document.
        texts: The names of the texts by the paths of their cells, also those in writes that have lost.
        atomic: The place and the type of each value whose cell has an atomic write, even one that has lost, by path.
    """

    root: Node = NOTHING
    texts: Mapping[str, Collection[str]] = {}
    atomic: Mapping[str, tuple[Place, type]] = {}

    def node_at(self, path: str) -> Node:
        """Return the node at a path; `NOTHING` if there is none."""
        return self.root if path == ROOT else self.node_at(parent_of(path)).child(path)

    def updated(
        self, paths: Iterable[str], contents: Callable[[str], Sequence[Any]], text: Callable[[str], str] = str
    ) -> View:
        """Return the view after some cells, or their texts, have changed.

        Args:
            paths: The paths of these cells.
            contents: Returns the contents of the concurrent writes of a cell, the winner first.
            text: Returns a text by its name.
        """
        update = _Update(paths, contents, text, self)
        return View(update.node(ROOT, self.root), update.texts, update.atomic)


class _Update:
    """Builds new nodes for changed cells, and for the cells above them."""

    def __init__(
        self,
        paths: Iterable[str],
        contents: Callable[[str], Sequence[Any]],
        text: Callable[[str], str],
        old: View,
    ) -> None:
        self._contents, self._text = contents, text
        self.texts, self.atomic = dict(old.texts), dict(old.atomic)
        self._changed = defaultdict[str, set[str]](set)
        for changed in paths:
            path = changed
            while path and path not in (siblings := self._changed[parent := parent_of(path)]):
                siblings.add(path)
                path = parent

    def node(self, path: str, old: Node) -> Node:
        contents = self._contents(path)
        content = value = contents[0] if contents else MISSING
        if type(content) is tuple or len(contents) > 1 or path in self.texts or path in self.atomic:
            value = self._value_of(content)
            self._note_texts(path, contents)
            self._note_atomic(path, contents, value)
        children = self._children(path, old) if path in self._changed else old.children
        if not children and not is_container(content):
            return NOTHING if content is MISSING else Node(content, value, key_of(path))
        if len(contents) == 1 and content == old.content and (edited := self._edited(path, old, children)):
            return edited

        shown = [child for child in children.values() if child.content is not MISSING]
        ranks: Sequence[Rank] = ()
        if type(content) is dict:
            value = dict(sorted([(child.key, child.value) for child in shown if child.key is not None]))
        elif content == ():
            ranks = sorted([child.rank for child in shown if child.rank])
            value = [children[item].value for _, item in ranks]
        key, position = key_of(path), children.get(path + POSITION, NOTHING).content
        rank = rank_of(position, path) if key is None and type(position) is bytes else None
        return Node(content, value, key, rank, children, ranks, _orphans(path, contents, children))

    def _edited(self, path: str, old: Node, children: Mapping[str, Node]) -> Node | None:
        """Return a dict or list with the new values of its changed children, without visiting the others.

        Return None if more than values may differ: a child has come, gone or moved, or there are orphans.
        """
        if old.orphans or not is_container(old.content):
            return None
        value = old.value.copy()
        for child in self._changed.get(path, ()):
            before, after = old.child(child), children.get(child, NOTHING)
            if before.content is MISSING or after.content is MISSING or after.orphans or before.rank != after.rank:
                return None
            if type(value) is dict and after.key is not None:
                value[after.key] = after.value
            elif type(value) is list and after.rank:
                value[bisect_left(old.ranks, after.rank)] = after.value
            else:  # its own position, or a part of a list or dict that has lost against it
                return None
        return old._replace(value=value, children=children)

    def _children(self, path: str, old: Node) -> dict[str, Node]:
        children = dict(old.children)
        for child in self._changed[path]:
            node = children[child] = self.node(child, children.get(child, NOTHING))
            if node is NOTHING:
                del children[child]
        return children

    def _value_of(self, content: Any) -> Any:
        if is_atomic(content):
            return atomic_value(content)
        return content if (name := text_name(content)) is None else self._text(name)

    def _note_atomic(self, path: str, contents: Sequence[Any], value: Any) -> None:
        if any(map(is_atomic, contents)):
            self.atomic[path] = place_of(path), list if value == () else type(value)
        else:
            self.atomic.pop(path, None)

    def _note_texts(self, path: str, contents: Sequence[Any]) -> None:
        if names := [name for name in map(text_name, contents) if name is not None]:
            self.texts[path] = names
        else:
            self.texts.pop(path, None)


def _orphans(path: str, contents: Sequence[Any], children: Mapping[str, Node]) -> tuple[str, ...]:
    if not contents:
        return tuple(children)
    position = path + POSITION
    # A dict or list that has lost counts: it is shown again if a removal has seen only the winner.
    if not any(map(is_container, contents)):
        return tuple([child for child in children if child != position])
    orphans: list[str] = []
    for child, node in children.items():
        if node.key is None and node.rank is None and child != position:  # an item without a position
            orphans.append(child)
        elif node.orphans:
            orphans += node.orphans
    return tuple(orphans)
