"""Draw the diagrams of the manual: `python docs/drawings/diagrams.py` writes them as SVG files into this folder.

The docstring of each diagram is its description, for readers who cannot see it.
"""

import asyncio
from dataclasses import dataclass
from pathlib import Path
from xml.sax.saxutils import escape

from calliope import Journal

Point = tuple[int, int]

LINE_HEIGHT = 18
NARROW = 400
"""The width of a diagram whose text is still readable on a phone."""

# A diagram has its own background, so it is readable even where the page ignores the reader's colour scheme.
STYLE = """
svg { --paper: #ffffff; --ink: #24292f; --faint: #57606a; --line: #8c959f; --box: #f3f6fa }
svg { --accent: #1769aa; --alarm: #c62828; font: 14px sans-serif }
@media (prefers-color-scheme: dark) {
svg { --paper: #22262e; --ink: #e3e6ea; --faint: #a9b1bb; --line: #6e7681; --box: #2c323c }
svg { --accent: #82b6f0; --alarm: #ff8a80 }
}
rect { fill: var(--box); stroke: var(--line) }
rect.paper { fill: var(--paper); stroke: none }
rect.frame { fill: none }
rect.accent { stroke: var(--accent); stroke-width: 2px }
rect.alarm { stroke: var(--alarm); stroke-width: 2px }
text { fill: var(--ink); text-anchor: middle }
text.left { text-anchor: start }
text.bold { font-weight: bold }
text.note { fill: var(--faint); font-size: 13px }
text.accent, #head path { fill: var(--accent) }
text.alarm { fill: var(--alarm) }
line { stroke: var(--line) }
line.arrow { stroke: var(--accent); stroke-width: 2px; marker-end: url(#head) }
line.both { marker-start: url(#head) }
.dashed { stroke-dasharray: 5 4 }
"""

ARROWHEAD = (
    '<marker id="head" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="4" markerHeight="4"'
    ' orient="auto-start-reverse"><path d="M0 0L8 4L0 8z"/></marker>'
)


class Diagram:
    """Boxes, lines and texts. Each `kind` is a list of the classes in `STYLE`, separated by spaces."""

    def __init__(self, width: int, height: int) -> None:
        self._width, self._height = width, height
        self._shapes: list[str] = []

    def text(self, at: Point, text: str, kind: str = "") -> None:
        """Write one line, centred on a point unless its kind is `left`."""
        self._shapes.append(f'<text class="{kind}" x="{at[0]}" y="{at[1] + 5}">{escape(text)}</text>')

    def box(self, centre: Point, size: Point, *lines: str, kind: str = "") -> None:
        """Draw a box with a bold title and notes below it."""
        (x, y), (width, height) = centre, size
        corner = f'x="{x - width // 2}" y="{y - height // 2}"'
        self._shapes.append(f'<rect class="{kind}" {corner} width="{width}" height="{height}" rx="6"/>')
        top = y - LINE_HEIGHT * (len(lines) - 1) // 2
        for number, line in enumerate(lines):
            self.text((x, top + number * LINE_HEIGHT), line, "note" if number else "bold")

    def line(self, start: Point, end: Point, kind: str = "") -> None:
        """Draw a line, or an arrow if its kind is `arrow`."""
        self._shapes.append(f'<line class="{kind}" x1="{start[0]}" y1="{start[1]}" x2="{end[0]}" y2="{end[1]}"/>')

    def svg(self, description: str) -> str:
        """Return the content of the file."""
        width, height = self._width, self._height
        return "\n".join(
            [
                f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" role="img">',
                f"<title>{escape(description)}</title>",
                f"<style>{STYLE}</style>",
                ARROWHEAD,
                f'<rect class="paper" width="{width}" height="{height}" rx="8"/>',
                *self._shapes,
                "</svg>\n",
            ]
        )


@dataclass
class Renamed:
    """The event of the diagrams that use a real journal."""

    name: str


async def renamings() -> dict[str, str]:
    """Write four events on a real stream, and return the version vector of each by its name."""
    vectors = {}
    async with Journal.open("memory://") as journal:
        berlin, lisbon = (
            journal.replicated_event_stream("product-1", Renamed, replica_id=site, follows="observed")
            for site in ("berlin", "lisbon")
        )
        # Each step names the writer, the new name, and the handle that reads the stream afterwards.
        for writer, name, reader in (
            (berlin, "tea", lisbon),
            (berlin, "black tea", None),
            (lisbon, "green tea", berlin),
            (berlin, "mixed tea", None),
        ):
            counts = dict((await writer.persist(Renamed(name))).version)
            vectors[name] = f"berlin {counts.get('berlin', 0)}, lisbon {counts.get('lisbon', 0)}"
            if reader is not None:
                await reader.query().run_drain()
    return vectors


def version_vectors() -> Diagram:
    """Berlin and Lisbon rename a product at the same time. Each version vector is ahead in one count."""
    diagram, vectors = Diagram(740, 250), asyncio.run(renamings())
    berlin, lisbon = 66, 196
    for name, y in (("Berlin", berlin), ("Lisbon", lisbon)):
        diagram.text((18, y), name, "left bold")
        diagram.line((80, y), (722, y))
    for name, centre, kind in (
        ("tea", (170, berlin), ""),
        ("black tea", (400, berlin), "alarm"),
        ("green tea", (400, lisbon), "alarm"),
        ("mixed tea", (630, berlin), ""),
    ):
        diagram.box(centre, (150, 52), name, vectors[name], kind=kind)
    diagram.line((170, berlin + 28), (250, lisbon - 3), "arrow")
    diagram.text((135, 146), "Lisbon reads it", "note")
    diagram.line((477, lisbon - 8), (535, berlin + 3), "arrow")
    diagram.text((570, 146), "Berlin reads it", "note")
    diagram.line((400, berlin + 28), (400, 118), "dashed")
    diagram.text((400, 131), "concurrent", "alarm bold")
    diagram.line((400, 144), (400, lisbon - 28), "dashed")
    diagram.text((630, 24), "has observed both", "note")
    return diagram


async def interleaved() -> list[tuple[int, str, int]]:
    """Write two streams of a real journal, and return each event's position, stream and sequence number."""
    async with Journal.open("memory://") as journal:
        for stream_id in ("tea", "jam", "tea", "tea", "jam"):
            await journal.event_stream(stream_id, Renamed).persist(Renamed(stream_id))
        return [(record.position, record.stream_id, record.sequence_number) async for record in journal.records()]


def journal_positions() -> Diagram:
    """Two streams in one journal. Positions count all events, and sequence numbers those of one stream."""
    diagram = Diagram(NARROW, 206)
    for y, label in ((28, "position"), (68, "stream"), (102, "sequence"), (118, "number")):
        diagram.text((12, y), label, "left note")
    for column, (position, stream_id, sequence_number) in enumerate(asyncio.run(interleaved())):
        x, kind = 108 + 52 * column, "accent" if stream_id == "tea" else ""
        diagram.text((x, 28), str(position))
        diagram.box((x, 68), (44, 40), stream_id, kind=kind)
        diagram.text((x, 110), str(sequence_number), f"{kind} bold")
    diagram.box((368, 68), (44, 40), kind="frame dashed")
    diagram.text((368, 68), "next", "note")
    diagram.line((238, 148), (238, 92), "arrow")
    diagram.text((238, 162), "a live query has read up to here;", "accent")
    diagram.text((238, 182), "it reads on, and then waits for the next", "accent")
    return diagram


def node_and_peers() -> Diagram:
    """A node's journal holds plain streams, replicated streams and keys. Only the last two reach the other nodes."""
    diagram = Diagram(NARROW, 270)
    diagram.box((200, 72), (380, 124), kind="frame")
    diagram.text((22, 30), "node berlin", "left bold")
    diagram.text((126, 30), "and what its journal holds", "left note")
    diagram.box((78, 86), (112, 68), "plain", "streams", "stay here")
    diagram.box((200, 86), (112, 68), "replicated", "streams", kind="accent")
    diagram.box((322, 86), (112, 68), "keys", "CRDTs", kind="accent")
    for x in (200, 322):
        diagram.line((x, 123), (x, 183), "arrow both")
    diagram.box((273, 208), (234, 44), "node lisbon")
    diagram.box((58, 208), (96, 44), "node oslo")
    diagram.line((109, 208), (153, 208), "arrow both")
    diagram.text((200, 250), "Lisbon passes on what it has received.", "note")
    return diagram


def majorities() -> Diagram:
    """Two majorities share a replica. But one read can see a write that has timed out, and the next can miss it."""
    diagram, sites, row = Diagram(NARROW, 416), ("Berlin", "Lisbon", "Oslo"), 40

    def timelines(top: int, title: str) -> None:
        diagram.text((12, top - 44), title, "left bold")
        for number, site in enumerate(sites):
            diagram.text((12, top + row * number), site, "left")
            diagram.line((66, top + row * number), (388, top + row * number))

    def call(x: int, top: int, replicas: tuple[str, ...], *lines: str, kind: str = "") -> None:
        """Draw a call as a box across the timelines of the neighbouring replicas that answer it."""
        first, last = (top + row * sites.index(site) for site in (replicas[0], replicas[-1]))
        diagram.box((x, (first + last) // 2), (92, last - first + 46), *lines, kind=kind)

    timelines(66, "A read sees a write that has returned")
    call(140, 66, ("Berlin", "Lisbon"), "write", "returns", kind="accent")
    call(310, 66, ("Lisbon", "Oslo"), "read", "sees it")
    diagram.line((188, 106), (261, 106), "arrow")
    diagram.text((200, 186), "Lisbon is in both majorities.", "note")

    timelines(274, "Reads can disagree after a timeout")
    call(114, 274, ("Berlin",), "write", "times out", kind="accent dashed")
    call(230, 274, ("Berlin", "Lisbon"), "read", "sees it")
    call(338, 274, ("Lisbon", "Oslo"), "next read", "misses it", kind="alarm")
    diagram.line((162, 274), (182, 274), "arrow")
    diagram.text((200, 394), "Only Berlin has the write. Time runs to the right.", "note")
    return diagram


def outbox() -> Diagram:
    """One transaction writes the application's row and a row of the outbox. The relay moves the event to a journal."""
    diagram = Diagram(NARROW, 284)
    diagram.box((200, 86), (380, 152), kind="frame")
    diagram.text((22, 30), "your database", "left bold")
    diagram.box((200, 100), (356, 100), kind="frame dashed")
    diagram.text((200, 68), "one transaction: both rows, or neither", "note")
    diagram.box((112, 112), (156, 52), "your table", "the order")
    diagram.box((288, 112), (156, 52), "outbox table", "its event", kind="accent")
    diagram.line((288, 140), (288, 211), "arrow")
    diagram.text((220, 186), "after the commit", "note")
    diagram.box((300, 240), (132, 52), "relay", "moves the event")
    diagram.line((232, 240), (169, 240), "arrow")
    diagram.box((100, 240), (132, 52), "journal", "stores the event", kind="accent")
    return diagram


def home() -> Diagram:
    """Berlin is the home of a hall, and decides. Lisbon and Oslo keep its events and can read it."""
    diagram = Diagram(NARROW, 270)
    diagram.text((200, 20), "commands")
    diagram.line((200, 34), (200, 63), "arrow")
    diagram.box((200, 96), (230, 60), "Berlin: the home", "decides, also while it is cut off", kind="accent")
    for name, start, x in (("Lisbon", 160, 102), ("Oslo", 240, 298)):
        diagram.line((start, 128), (x, 177), "arrow")
        diagram.box((x, 216), (176, 72), name, "keeps and reads events", "refuses commands")
    diagram.text((200, 156), "events", "note")
    return diagram


def hub_with_spaces() -> Diagram:
    """A hub with two spaces, each with its own journal. Each device connects to one space. A reader only receives."""
    diagram = Diagram(740, 300)
    diagram.box((370, 88), (708, 144), kind="frame")
    diagram.text((32, 44), "hub", "left bold")
    diagram.text((72, 44), "one process, one port", "left note")
    diagram.box((555, 44), (306, 32), "registry: spaces, devices, secrets")
    diagram.box((210, 110), (356, 64), "space acme", "its own journal, files and encryption keys", kind="accent")
    diagram.box((555, 110), (306, 64), "space zeta", "shares no data with acme", kind="accent")
    for x, name, role, kind in (
        (86, "till-1", "writes", "both"),
        (210, "till-2", "writes", "both"),
        (334, "screen", "is a reader", ""),
        (478, "tablet", "writes", "both"),
        (632, "phone", "writes offline", "both dashed"),
    ):
        diagram.line((x, 145), (x, 207), f"arrow {kind}")
        diagram.box((x, 236), (112, 52), name, role)
    diagram.text((370, 281), "Each device has its own secret, and a copy of its space.", "note")
    return diagram


def log_and_mark() -> Diagram:
    """After a restart the log continues. After a restore a new log begins. If the mark is restored too, it forks."""
    diagram = Diagram(740, 400)

    def entry(column: int, y: int, number: str, kind: str = "") -> None:
        diagram.box((40 + 48 * column, y), (40, 30), number, kind=kind)

    def start(y: int, title: str, *, stored: int, mark: int) -> None:
        diagram.text((20, y - 36), title, "left bold")
        for column in range(stored):
            entry(column, y, str(column + 1))
        x = 40 + 48 * (mark - 1)
        diagram.line((x, y + 36), (x, y + 18), "arrow")
        diagram.text((x, y + 45), "mark", "accent")

    def explain(y: int, first: str, second: str) -> None:
        diagram.text((350, y - 8), first, "left")
        diagram.text((350, y + 12), second, "left note")

    start(60, "Restart", stored=3, mark=3)
    entry(3, 60, "4", "accent")
    entry(4, 60, "5", "accent")
    explain(60, "The journal ends at the mark.", "The node continues its log.")
    diagram.line((20, 126), (720, 126))

    start(186, "Restore of the journal", stored=2, mark=3)
    entry(2, 186, "3", "frame dashed")
    entry(4, 186, "1", "accent")
    entry(5, 186, "2", "accent")
    diagram.text((256, 216), "new log", "note")
    explain(186, "The journal ends before the mark: a new log begins.", "Entry 3 comes back from a peer that has it.")
    diagram.line((20, 252), (720, 252))

    start(312, "Restore of the journal and the mark", stored=2, mark=2)
    diagram.line((108, 312), (164, 312))
    diagram.line((108, 312), (164, 362))
    for y, holder in ((312, "on the peers"), (362, "written anew")):
        entry(3, y, "3", "alarm")
        diagram.text((214, y), holder, "left note")
    explain(332, "The log forks: two entries have the number 3.", "Replication stops until you repair it.")
    return diagram


def rebuild() -> Diagram:
    """The old view answers queries while a copy is built from all events. After the switch, the copy is the view."""
    diagram = Diagram(740, 290)
    old, new, journal, switch = 80, 160, 250, 520
    for name, y in (("version 1", old), ("version 2", new), ("journal", journal)):
        diagram.text((18, y), name, "left bold")
    for x, moment in ((240, "the rebuild starts"), (switch, "the switch: one transaction")):
        diagram.text((x, 22), moment, "bold")
        diagram.line((x, 36), (x, 200), "dashed")
    diagram.box((313, old), (406, 52), "the old view", "answers all queries", kind="accent")
    diagram.text((623, old), "is replaced", "note")
    diagram.box((380, new), (272, 52), "a copy", "no query sees it", kind="dashed")
    diagram.box((623, new), (198, 52), "the new view", "answers all queries", kind="accent")
    diagram.box((416, journal), (612, 36), "events")
    for x, events in ((290, "all, from the first"), (570, "each new one")):
        diagram.line((x, journal - 20), (x, new + 29), "arrow")
        diagram.text((x + 10, 211), events, "left note")
    return diagram


def path_of_one_update() -> Diagram:
    """An update is prepared, committed and shown. It is then sent to a peer, whose acknowledgement ends the call."""
    diagram = Diagram(740, 480)
    lanes = {"caller": 66, "replicator": 218, "store": 370, "engine": 522, "peer": 674}
    for name, x in lanes.items():
        diagram.line((x, 46), (x, 466), "dashed")
        diagram.box((x, 30), (104, 32), name)

    def message(y: int, sender: str, receiver: str, text: str, kind: str = "") -> None:
        diagram.line((lanes[sender], y), (lanes[receiver], y), f"arrow {kind}")
        diagram.text((min(lanes[sender], lanes[receiver]) + 10, y - 14), text, "left note")

    def step(y: int, lane: str, title: str, note: str, width: int = 150) -> None:
        diagram.box((lanes[lane], y), (width, 44), title, note, kind="accent")

    message(78, "caller", "replicator", "update(…)")
    step(112, "replicator", "1-3 Prepare", "promised state: 6")
    message(164, "replicator", "store", "a batch")
    step(196, "store", "4 Commit", "the entry is durable")
    message(248, "store", "replicator", "the entry")
    message(248, "store", "engine", "the entry")
    step(282, "replicator", "5 Show", "shown state: 6")
    step(282, "engine", "6 Send", "picks the peers")
    message(334, "replicator", "caller", "replicas=1 returns", "dashed")
    message(334, "engine", "peer", "the entry")
    step(366, "peer", "7 Receive", "stores it", width=112)
    message(414, "peer", "engine", "acknowledgement")
    step(446, "engine", "8 Count", "two replicas hold it")
    diagram.line((lanes["engine"] - 77, 446), (lanes["caller"], 446), "arrow")
    diagram.text((lanes["caller"] + 10, 432), "replicas=2 returns", "left note")
    return diagram


def drawings() -> dict[str, str]:
    """Return the content of each file."""
    of_core = (journal_positions, node_and_peers, version_vectors, majorities)
    functions = (*of_core, home, hub_with_spaces, log_and_mark, rebuild, outbox, path_of_one_update)
    return {f"{draw.__name__.replace('_', '-')}.svg": draw().svg(draw.__doc__ or "") for draw in functions}


if __name__ == "__main__":
    for file_name, content in drawings().items():
        (Path(__file__).parent / file_name).write_text(content)
