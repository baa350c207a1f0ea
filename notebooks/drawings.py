"""The drawing code of the notebooks."""

from collections.abc import Callable
from decimal import Decimal
from typing import Any

import matplotlib.pyplot as plt

from calliope import Journal
from crdts import Operation

plt.rcParams.update(
    {"figure.figsize": (10, 3.4), "font.size": 10, "axes.spines.top": False, "axes.spines.right": False}
)
PEOPLE = ["ana", "ben", "cleo"]
WHITE = {"facecolor": "white", "edgecolor": "none", "pad": 0.5, "alpha": 0.8}
ACCOUNTS = "ada grace edsger linus".split()
SHADES = "blue green purple olive orange red".split()
COLOURS = {name: f"tab:{shade}" for name, shade in zip([*ACCOUNTS, "under way", "fees"], SHADES)}

Change = tuple[int, str, Operation]
"""The time of a change, its replica, and its operation."""


class Diagram:
    """Three replicas of one CRDT, and a drawing of their changes."""

    def __init__(self, crdt_type: type[Any]) -> None:
        self.replicas = {name: crdt_type(name) for name in PEOPLE}
        self.time = 0
        self.dots: list[tuple[int, str, str, str, bool]] = []
        self.arrows: list[tuple[int, str, int, str]] = []

    def change(self, name: str, label: str, method: str, *arguments: object) -> Change:
        """Change one replica and return the operation, for `deliver`."""
        self.time += 1
        operation = getattr(self.replicas[name], method)(*arguments)
        self.dots.append((self.time, name, label, self.shown(name), True))
        return self.time, name, operation

    def deliver(self, change: Change, *names: str) -> None:
        """Deliver an operation to other replicas, one after the other."""
        sent_at, source, operation = change
        for name in names:
            self.time += 1
            self.replicas[name].apply(operation)
            self.arrows.append((sent_at, source, self.time, name))
            self.dots.append((self.time, name, "", self.shown(name), False))

    def shown(self, name: str) -> str:
        value = self.replicas[name].value
        return "{" + ", ".join(sorted(value)) + "}" if isinstance(value, frozenset) else repr(value)

    def draw(self, title: str) -> None:
        figure, axes = plt.subplots()
        height = {name: len(PEOPLE) - index for index, name in enumerate(PEOPLE)}
        for name in PEOPLE:
            axes.plot([0, self.time + 1], [height[name]] * 2, color="lightgray", zorder=0)
        for sent_at, source, arrived_at, name in self.arrows:
            arrow = {"arrowstyle": "->", "color": "tab:blue", "alpha": 0.6, "shrinkB": 5}
            axes.annotate("", (arrived_at, height[name]), (sent_at, height[source]), arrowprops=arrow)
        for time, name, label, shown, local in self.dots:
            axes.scatter(time, height[name], s=70, color="tab:red" if local else "white", edgecolor="tab:red", zorder=3)
            axes.annotate(label, (time, height[name] + 0.16), ha="center", color="tab:red", bbox=WHITE)
            axes.annotate(shown, (time, height[name] - 0.33), ha="center", fontsize=8, bbox=WHITE)
        axes.set(yticks=list(height.values()), yticklabels=list(height), xticks=[], xlabel="time", title=title)
        axes.set_ylim(0.5, len(PEOPLE) + 0.5)
        plt.show()


def draw_story(story: Any, title: str, colour: Callable[[str], str] = lambda label: "tab:red") -> None:
    """Draw the changes of a `SpaceTime` with their version vectors, and its messages."""
    figure, axes = plt.subplots()
    height = {name: len(PEOPLE) - index for index, name in enumerate(PEOPLE)}
    for name in PEOPLE:
        axes.plot([0.5, story.time + 0.6], [height[name]] * 2, color="lightgray", zorder=0)
    for sent_at, sender, arrived_at, receiver in story.arrows:
        arrow = {"arrowstyle": "->", "color": "tab:blue", "alpha": 0.5}
        axes.annotate("", (arrived_at, height[receiver]), (sent_at, height[sender]), arrowprops=arrow)
    for label, (time, name, vector) in story.changes.items():
        axes.scatter(time, height[name], s=80, color=colour(label), zorder=3)
        numbers = " ".join(str(vector[person]) for person in PEOPLE)
        axes.annotate(label, (time, height[name] + 0.17), ha="center", color=colour(label), bbox=WHITE)
        axes.annotate(numbers, (time, height[name] - 0.33), ha="center", family="monospace", bbox=WHITE)
    axes.set(yticks=list(height.values()), yticklabels=PEOPLE, xticks=[], xlabel="time", title=title)
    axes.set_ylim(0.5, len(PEOPLE) + 0.5)
    plt.show()


def draw_places(history: list[dict[str, Decimal]], title: str, *marks: tuple[int, str]) -> None:
    """Draw how much money is in each place, after each event."""
    names = [name for name in COLOURS if any(name in now for now in history)]
    heights = [[float(now.get(name, 0)) for now in [*history, history[-1]]] for name in names]
    steps = range(1, len(history) + 2)
    plt.stackplot(steps, heights, labels=names, colors=[COLOURS[name] for name in names], step="post", alpha=0.75)
    for mark, text in marks:
        plt.axvline(mark, color="black", linestyle=":")
        plt.annotate(text, (mark, plt.ylim()[1]), ha="center", va="bottom", fontsize=8)
    plt.gca().set(xlabel="events")
    plt.title(title, pad=16)
    plt.gca().xaxis.get_major_locator().set_params(integer=True)
    plt.legend(loc="center left", bbox_to_anchor=(1, 0.5), frameon=False, reverse=True)
    plt.show()


async def draw_causes(journal: Journal, correlated: str, title: str) -> None:
    """Draw the event with the id `correlated`, and all that it has caused."""
    records = [
        record async for record in journal.records() if correlated in (record.id, record.metadata.get("correlation_id"))
    ]
    lines = sorted({record.stream_id for record in records})
    height = {name: -index for index, name in enumerate(lines)}
    place = {record.id: (index, height[record.stream_id]) for index, record in enumerate(records)}
    for name in lines:
        plt.plot([-0.5, len(records) - 0.5], [height[name]] * 2, color="lightgray", zorder=0)
    for record in records:
        x, y = place[record.id]
        is_process = ":process:" in record.stream_id
        plt.scatter(x, y, s=70, color="white" if is_process else "tab:red", edgecolor="tab:red", zorder=3)
        label = record.type.removeprefix("calliope.process.").replace("-", "\n")
        plt.annotate(label, (x, y - 0.15), ha="center", va="top", fontsize=8)
        if (cause := place.get(record.metadata.get("causation_id"))) is not None:
            arrow = {
                "arrowstyle": "->",
                "color": "tab:blue",
                "alpha": 0.7,
                "shrinkB": 5,
                "connectionstyle": "arc3,rad=-0.25",
            }
            plt.annotate("", (x, y), cause, arrowprops=arrow)
    plt.gca().set(
        yticks=list(height.values()), yticklabels=lines, xticks=[], xlabel="position in the journal", title=title
    )
    plt.ylim(-len(lines) + 0.3, 0.5)
    plt.show()
