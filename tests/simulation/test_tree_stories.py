"""No acknowledged node of a `Tree` or character of a `RichText` disappears, whatever replicas move or format.

These are the stories of `loss_stories.py` with other keys. Each write also moves nodes or marks text at random.
"""

from random import Random

import pytest

from crdts import GSet, ORMap, RichText, Tree
from tests.helpers.scale import scaled
from tests.simulation.absence_stories import AbsenceStory
from tests.simulation.loss_stories import DiskStory, LossStory
from tests.simulation.node_stories import Kind, Machine, run

QUICK_SEEDS, SOAK_SEEDS = 2, 12


def add_node(tree: Tree, token: int) -> None:
    random = Random(token)
    tree.add(str(token), random.choice([None, *tree]), 0)
    tree.update(str(token), GSet, lambda tokens: tokens.add(token))
    for node in random.choices(list(tree), k=3):
        part = {node, *tree.descendants(node)}
        tree.move(node, random.choice([None, *(each for each in tree if each not in part)]))


def tokens_in_tree(rows: list[dict]) -> set[int]:
    """Return the tokens in the values. A parent that was cleared has none."""
    assert len({row["id"] for row in rows}) == len(rows), f"a node is shown twice: {rows}"
    return {token for row in rows for token in row["value"] or ()}


def add_character(text: RichText, token: int) -> None:
    random = Random(token)
    text.insert(random.randint(0, len(text)), chr(token + 48))
    for name in ("bold", "link"):
        start = random.randrange(len(text))
        text.mark(start, random.randint(start + 1, len(text)), name, random.choice([token, None]), grows=name == "bold")


def tokens_in_text(delta: list[dict]) -> set[int]:
    return {ord(character) - 48 for piece in delta for character in piece["insert"]}


def add_to_map(page: ORMap, token: int) -> None:
    page.update("outline", Tree, lambda tree: add_node(tree, token))
    page.update("body", RichText, lambda text: add_character(text, token))


KINDS = {
    "outline": Kind(Tree, add_node, tokens_in_tree),
    "article": Kind(RichText, add_character, tokens_in_text),
    "page": Kind(
        ORMap, add_to_map, lambda page: tokens_in_tree(page.get("outline", [])) & tokens_in_text(page.get("body", []))
    ),
}


class WithTrees(LossStory):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.keys, self.kinds = list(KINDS), KINDS

    async def value_at(self, machine: Machine, key: str) -> object:
        return (await self.at(machine).replicator.get(key, KINDS[key].crdt_type, "majority", timeout=3)).value

    async def check(self) -> None:
        """Check also that the shapes and formats are equal."""
        await super().check()
        for key in self.keys:
            first, *others = [await self.value_at(machine, key) for machine in self.readers_of(key)]
            assert all(value == first for value in others), f"the values of {key!r} differ: {first} and {others}"


class TreesOnLostDisks(WithTrees, DiskStory):
    pass


class TreesOfAbsentMembers(WithTrees, AbsenceStory):
    pass


@pytest.mark.parametrize("kind", [TreesOnLostDisks, TreesOfAbsentMembers])
@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(range(QUICK_SEEDS), marks=pytest.mark.slow, id="first"),
        pytest.param(range(QUICK_SEEDS, QUICK_SEEDS + scaled(SOAK_SEEDS)), marks=pytest.mark.soak, id="more"),
    ],
)
def test_stories_with_trees_and_formatted_texts_lose_nothing(kind, seeds):
    for seed in seeds:
        assert run(kind(seed), seed).happened["healed"]
