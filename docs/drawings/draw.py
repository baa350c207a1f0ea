"""Draw the pictures of CRDTs: `python docs/drawings/draw.py` writes them as SVG files into this folder.

Real replicas make and receive the changes, so a drawing shows what the library does.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any
from xml.sax.saxutils import escape

from crdts import LWWRegister, ORSet, RichText, Text, Tree

PHONES = ("Ana", "Ben", "Cleo")
LEFT, TOP, ROW, COLUMN = 100, 70, 84, 132

# The drawing has its own background, so it is readable even where the page ignores the reader's colour scheme.
STYLE = """
svg { --paper: #ffffff; --ink: #24292f; --line: #c4c9cf; --change: #c62828; --arrow: #1769aa; font: 14px sans-serif }
@media (prefers-color-scheme: dark) {
svg { --paper: #22262e; --ink: #e3e6ea; --line: #5a616b; --change: #ff8a80; --arrow: #82b6f0 }
}
rect { fill: var(--paper) }
text { fill: var(--ink); text-anchor: middle; stroke: var(--paper); stroke-width: 5px; paint-order: stroke }
text.name { text-anchor: start; font-weight: bold }
text.change { fill: var(--change) }
line { stroke: var(--line); stroke-width: 2px }
line.arrow { stroke: var(--arrow); marker-end: url(#head) }
#head path { fill: var(--arrow) }
circle { fill: var(--paper); stroke: var(--change); stroke-width: 2px }
circle.change { fill: var(--change) }
"""

CASE_HEADINGS = ("Before", "Ana, offline", "Ben, offline, later", "Both, after merging")
CASE_MARGIN, CASE_COLUMN, CASE_LINE, CASE_INDENT = 18, 180, 19, 16
CASE_STYLE = """
text { text-anchor: start; stroke: none; white-space: pre }
line { stroke-width: 1px }
path { fill: none; stroke: var(--ink) }
.bold { font-weight: bold }
.italic { font-style: italic }
.link { fill: var(--arrow); text-decoration: underline }
"""

Change = tuple[int, str, Any]
"""When and on which phone a change was made, and the operation to deliver."""

Edit = tuple[str, Callable[[Any], object]]
"""The label of a change, and a function that makes it."""


def svg_of(description: str, style: str, width: int, height: int, shapes: list[str], *definitions: str) -> str:
    """Return an SVG file with a background, and a description for readers who cannot see it."""
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" role="img">',
            f"<title>{escape(description)}</title>",
            f"<style>{style}</style>",
            *definitions,
            f'<rect width="{width}" height="{height}" rx="8"/>',
            *shapes,
            "</svg>\n",
        ]
    )


class PlainSet:
    """An ordinary set. Phones send each other the whole set, and the receiver keeps the union."""

    def __init__(self, _: str) -> None:
        self.value: frozenset[str] = frozenset()

    def add(self, item: str) -> frozenset[str]:
        """Add an item and return the set."""
        self.value |= {item}
        return self.value

    def remove(self, item: str) -> frozenset[str]:
        """Remove an item and return the set."""
        self.value -= {item}
        return self.value

    def apply(self, received: frozenset[str]) -> None:
        """Merge a received set."""
        self.value |= received


class Drawing:
    """Three replicas and a drawing of their changes: time runs from left to right, and each phone has a line.

    Args:
        crdt_type: the type of the replicas.
        start: a method and its arguments; this change is on all phones before the drawing begins.
    """

    def __init__(self, crdt_type: Any, *start: Any) -> None:
        self._replicas = {phone: crdt_type(phone) for phone in PHONES}
        self._arrows: list[str] = []
        self._points: list[str] = []
        self._columns = 0
        if start:
            operation = self._make("Ana", *start)
            for phone in PHONES[1:]:
                self._replicas[phone].apply(operation)
            for phone in PHONES:
                self._write(0, phone, 28, self._shown(phone))

    def change(self, column: int, phone: str, label: str, *change: Any) -> Change:
        """Change one replica with a method and its arguments, and return what `deliver` needs."""
        operation = self._make(phone, *change)
        self._write(column, phone, -16, label, "change")
        self._point(column, phone, "change")
        return column, phone, operation

    def deliver(self, column: int, change: Change, *phones: str) -> None:
        """Deliver a change to other replicas."""
        sent, sender, operation = change
        (x, y), radius = self._place(sent, sender), 11
        for phone in phones:
            self._replicas[phone].apply(operation)
            to_x, to_y = self._place(column, phone)
            length = ((to_x - x) ** 2 + (to_y - y) ** 2) ** 0.5
            end = f'x2="{to_x - (to_x - x) / length * radius:.0f}" y2="{to_y - (to_y - y) / length * radius:.0f}"'
            self._arrows.append(f'<line class="arrow" x1="{x}" y1="{y}" {end}/>')
            self._point(column, phone, "delivery")

    def svg(self, description: str) -> str:
        """Return the drawing, with a description for readers who cannot see it."""
        width, height = LEFT + COLUMN * self._columns + 90, TOP + ROW * (len(PHONES) - 1) + 50
        lines = []
        for phone in PHONES:
            _, y = self._place(0, phone)
            lines.append(f'<line x1="{LEFT - 30}" y1="{y}" x2="{width - 20}" y2="{y}"/>')
            lines.append(f'<text class="name" x="18" y="{y + 5}">{phone}</text>')
        head = '<marker id="head" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="5" markerHeight="5" orient="auto">'
        marker = f'{head}<path d="M0 0L8 4L0 8z"/></marker>'
        return svg_of(description, STYLE, width, height, [*lines, *self._arrows, *self._points], marker)

    def _make(self, phone: str, method: str, *arguments: Any) -> Any:
        return getattr(self._replicas[phone], method)(*arguments)

    def _shown(self, phone: str) -> str:
        value = self._replicas[phone].value
        return value if isinstance(value, str) else ", ".join(sorted(value)) or "(empty)"

    def _place(self, column: int, phone: str) -> tuple[int, int]:
        self._columns = max(self._columns, column)
        return LEFT + column * COLUMN, TOP + PHONES.index(phone) * ROW

    def _point(self, column: int, phone: str, kind: str) -> None:
        x, y = self._place(column, phone)
        self._points.append(f'<circle class="{kind}" cx="{x}" cy="{y}" r="7"/>')
        self._write(column, phone, 28, self._shown(phone))

    def _write(self, column: int, phone: str, below: int, text: str, kind: str = "value") -> None:
        x, y = self._place(column, phone)
        self._points.append(f'<text class="{kind}" x="{x}" y="{y + below}">{escape(text)}</text>')


class Cases:
    """A table of concurrent changes. Each row shows a value before, on Ana's and Ben's replicas, and after merging."""

    def __init__(self) -> None:
        self._shapes: list[str] = []
        self._width = 2 * CASE_MARGIN + len(CASE_HEADINGS) * CASE_COLUMN
        self._y = 28
        for column, heading in enumerate(CASE_HEADINGS):
            self._write(CASE_MARGIN + column * CASE_COLUMN, self._y, escape(heading), "name")

    def add(self, title: str, before: Any, of_ana: Edit, of_ben: Edit) -> None:
        """Add a row. Both people change their own copy of a `Tree` or `RichText`; Ben's clock is the later one."""
        ana, ben, merged = (type(before).from_bytes(before.to_bytes(), name) for name in ("Ana", "Ben", "Cleo"))
        ana.use_time(lambda: 1.0)
        ben.use_time(lambda: 2.0)
        for replica, (_, change) in ((ana, of_ana), (ben, of_ben)):
            change(replica)
            merged.merge(replica)

        rule_y = self._y + 14
        title_y = rule_y + 22
        label_y = title_y + CASE_LINE + 2
        value_y = label_y + CASE_LINE + 2
        self._shapes.append(f'<line x1="{CASE_MARGIN}" y1="{rule_y}" x2="{self._width - CASE_MARGIN}" y2="{rule_y}"/>')
        self._write(CASE_MARGIN, title_y, escape(title), "name")
        for column, (label, value) in enumerate((("", before), (of_ana[0], ana), (of_ben[0], ben), ("", merged))):
            x = CASE_MARGIN + column * CASE_COLUMN
            if label:
                self._write(x, label_y, escape(label), "change")
            if isinstance(value, Tree):
                self._draw_tree(x, value_y, value)
            else:
                self._draw_text(x, value_y, value)

    def svg(self, description: str) -> str:
        """Return the drawing, with a description for readers who cannot see it."""
        return svg_of(description, STYLE + CASE_STYLE, self._width, self._y + CASE_MARGIN, self._shapes)

    def _draw_tree(self, left: int, top: int, tree: Tree) -> None:
        """Draw one line for each node. A child is indented, and a hook joins it to its parent."""
        places: dict[str, tuple[int, int]] = {}
        for line, node in enumerate(tree):
            x, y, parent = left, top + line * CASE_LINE, tree.parent(node)
            if parent is not None:
                parent_x, parent_y = places[parent]
                x = parent_x + CASE_INDENT
                self._shapes.append(f'<path d="M{parent_x + 4} {parent_y + 5}V{y - 4}H{x - 3}"/>')
            places[node] = x, y
            self._write(x, y, escape(node if tree[node] is None else f"{node}: {tree[node]}"))

    def _draw_text(self, x: int, y: int, text: RichText) -> None:
        """Draw a text. The names of its attributes are classes of the style sheet."""
        pieces = [
            f'<tspan class="{" ".join(piece.get("attributes", ()))}">{escape(piece["insert"])}</tspan>'
            for piece in text.value
        ]
        self._write(x, y, "".join(pieces))

    def _write(self, x: int, y: int, markup: str, kind: str = "value") -> None:
        self._shapes.append(f'<text class="{kind}" x="{x}" y="{y}">{markup}</text>')
        self._y = max(self._y, y)


def ordinary_set() -> Drawing:
    """Ana removes milk from an ordinary set, and the set that Ben sends brings it back."""
    drawing = Drawing(PlainSet, "add", "milk")
    removal = drawing.change(1, "Ana", "remove milk", "remove", "milk")
    addition = drawing.change(1, "Ben", "add bread", "add", "bread")
    drawing.deliver(2, removal, "Ben", "Cleo")
    drawing.deliver(3, addition, "Ana", "Cleo")
    return drawing


def any_order() -> Drawing:
    """Ana adds milk and Ben adds bread. All phones end with both."""
    drawing = Drawing(ORSet)
    milk = drawing.change(1, "Ana", "add milk", "add", "milk")
    bread = drawing.change(1, "Ben", "add bread", "add", "bread")
    drawing.deliver(2, milk, "Ben", "Cleo")
    drawing.deliver(3, bread, "Ana", "Cleo")
    return drawing


def add_wins() -> Drawing:
    """Ana removes milk while Ben adds it again. All phones end with milk."""
    drawing = Drawing(ORSet, "add", "milk")
    removal = drawing.change(1, "Ana", "remove milk", "remove", "milk")
    addition = drawing.change(1, "Ben", "add milk", "add", "milk")
    drawing.deliver(2, removal, "Ben", "Cleo")
    drawing.deliver(3, addition, "Ana", "Cleo")
    return drawing


def removal_after() -> Drawing:
    """Ana receives Ben's addition and then removes milk. All phones end without milk."""
    drawing = Drawing(ORSet, "add", "milk")
    addition = drawing.change(1, "Ben", "add milk", "add", "milk")
    drawing.deliver(2, addition, "Ana", "Cleo")
    removal = drawing.change(3, "Ana", "remove milk", "remove", "milk")
    drawing.deliver(4, removal, "Ben", "Cleo")
    return drawing


def text() -> Drawing:
    """Ana and Ben insert a word at the same place. All phones end with both words."""
    drawing = Drawing(Text, "insert", 0, "Buy.")
    milk = drawing.change(1, "Ana", "insert “ milk”", "insert", 3, " milk")
    eggs = drawing.change(1, "Ben", "insert “ eggs”", "insert", 3, " eggs")
    drawing.deliver(2, milk, "Ben", "Cleo")
    drawing.deliver(3, eggs, "Ana", "Cleo")
    return drawing


def tree_of(**children: list[str]) -> Tree:
    """Return a tree with the given nodes at the top, and their children."""
    tree = Tree("start")
    for parent, nodes in children.items():
        tree.add(parent)
        for node in nodes:
            tree.add(node, parent)
    return tree


def tree_cases() -> Cases:
    """Five pairs of concurrent changes of a tree. No node is doubled, and a deletion takes only what its writer saw."""
    cases = Cases()
    cases.add(
        "Two moves of one node: the later one wins",
        tree_of(todo=["paint"], doing=[], done=[]),
        ("move paint to doing", lambda tree: tree.move("paint", "doing")),
        ("move paint to done", lambda tree: tree.move("paint", "done")),
    )
    cases.add(
        "A move and a change of the value: both stay",
        tree_of(todo=["paint"], doing=[]),
        ("move paint to doing", lambda tree: tree.move("paint", "doing")),
        ("set paint to “blue”", lambda tree: tree.update("paint", LWWRegister, lambda value: value.assign("blue"))),
    )
    cases.add(
        "Moves that would close a cycle: the later one is skipped",
        tree_of(photos=[], trips=[]),
        ("move photos to trips", lambda tree: tree.move("photos", "trips")),
        ("move trips to photos", lambda tree: tree.move("trips", "photos")),
    )
    cases.add(
        "A deletion and a move out of the subtree: the moved node stays",
        tree_of(home=[], trip=["map", "tent"]),
        ("delete trip", lambda tree: tree.delete("trip")),
        ("move tent to home", lambda tree: tree.move("tent", "home")),
    )
    cases.add(
        "A deletion and an addition to the subtree: the new node stays, and its parent is shown",
        tree_of(home=[], trip=["map"]),
        ("delete trip", lambda tree: tree.delete("trip")),
        ("add stove to trip", lambda tree: tree.add("stove", "trip")),
    )
    return cases


def rich_text_cases() -> Cases:
    """Five pairs of concurrent changes of a formatted text. Bold grows with text typed at its end; a link does not."""
    plain, with_bold = RichText("start"), RichText("start")
    for each in (plain, with_bold):
        each.insert(0, "The fox jumped")
    with_bold.mark(4, 7, "bold")
    all_bold: Edit = ("make all bold", lambda text: text.mark(0, 14, "bold"))
    plural: Edit = ("type “es” after “fox”", lambda text: text.insert(7, "es"))

    cases = Cases()
    cases.add(
        "Different attributes: both stay",
        plain,
        ("make “The fox” bold", lambda text: text.mark(0, 7, "bold")),
        ("make “fox jumped” italic", lambda text: text.mark(4, 14, "italic")),
    )
    cases.add(
        "One attribute: the later change wins where they overlap",
        with_bold,
        all_bold,
        ("remove bold from “fox”", lambda text: text.mark(4, 7, "bold", None)),
    )
    cases.add(
        "Typing inside a range: the new text gets the attribute",
        plain,
        all_bold,
        ("type “red ” before “fox”", lambda text: text.insert(4, "red ")),
    )
    cases.add(
        "Typing at the end of bold text: it grows",
        plain,
        ("make “fox” bold", lambda text: text.mark(4, 7, "bold")),
        plural,
    )
    cases.add(
        "Typing at the end of a link with grows=False: it does not grow",
        plain,
        ("link “fox”", lambda text: text.mark(4, 7, "link", "/fox", grows=False)),
        plural,
    )
    return cases


def drawings() -> dict[str, str]:
    """Return the content of each file."""
    functions = (ordinary_set, any_order, add_wins, removal_after, text, tree_cases, rich_text_cases)
    return {f"{draw.__name__.replace('_', '-')}.svg": draw().svg(draw.__doc__ or "") for draw in functions}


if __name__ == "__main__":
    for name, svg in drawings().items():
        (Path(__file__).parent / name).write_text(svg)
