"""Trees and formatted texts under the keys of a replicator."""

import pytest

from crdts import RichText, Tree
from crdts.tree.tree import DELETION_BYTES_MAX
from tests.unit.replication.keys.replicators import exchange, running, two_replicas

pytestmark = pytest.mark.anyio


def write(outline, node, parent=None):
    outline.add(node, parent)
    outline.update(node, RichText, lambda text: text.apply_delta([{"insert": node, "attributes": {"bold": True}}]))


async def test_earlier_values_can_be_read():
    changes = [
        lambda outline: (write(outline, "aims"), write(outline, "means")),
        lambda outline: outline.move("aims", "means"),
        lambda outline: outline.update("aims", RichText, lambda text: text.mark(0, 2, "bold", None)),
        lambda outline: outline.delete("means"),
    ]
    async with two_replicas() as (a, b):
        earlier = []
        for replica, change in zip((a, b, a, b), changes, strict=True):
            await replica.replicator.update("outline", Tree, change)
            await exchange(a, b)
            await exchange(b, a)
            earlier.append(await replica.replicator.get("outline", Tree))
        for outline in earlier:
            assert (await a.replicator.get_past("outline", Tree, outline.version)).value == outline.value


async def test_a_value_that_was_read_earlier_keeps_its_names_places_and_formats():
    async with running() as a:
        held = await a.replicator.get("outline", Tree)
        await a.replicator.update("outline", Tree, lambda outline: write(outline, "first"))
        write(held, "second")
        await a.replicator.update("outline", held)
        held.add("between", None, 1)
        await a.replicator.update("outline", held)
        outline = await a.replicator.get("outline", Tree)
        assert (len(outline), outline.index("between")) == (3, 1)
        assert outline["second"] == [{"insert": "second", "attributes": {"bold": True}}]


@pytest.mark.parametrize(
    ("change", "advice"),
    [
        (lambda outline: outline.value.clear(), "add, move"),
        (lambda outline: outline.value[0].update(parent="other"), "add, move"),
        (lambda outline: outline.value[0]["value"][0].update(insert="x"), "mark or apply_delta"),
        (lambda outline: outline["aims"][0]["attributes"].clear(), "mark or apply_delta"),
    ],
)
async def test_a_change_of_what_was_read_is_refused(change, advice):
    async with running() as a:
        await a.replicator.update("outline", Tree, lambda outline: write(outline, "aims"))
        with pytest.raises(TypeError, match=f"the change is not stored.*{advice}"):
            await a.replicator.update("outline", Tree, change)


@pytest.mark.slow
async def test_a_subtree_whose_names_are_too_long_for_one_operation_is_deleted_in_parts():
    def fill(tree, count):
        tree.add("archive")
        for number in range(count):
            tree.add(f"{number:0997}", "archive")  # 1,000 bytes when it is encoded

    fitting = DELETION_BYTES_MAX // 1_000 - 1
    async with running() as a:
        keys = a.replicator
        await keys.update("fits", Tree, lambda tree: fill(tree, fitting))
        await keys.update("fits", Tree, lambda tree: tree.delete("archive"))
        await keys.update("large", Tree, lambda tree: fill(tree, fitting + 1))
        refusal = r"at most 750000 bytes.*nothing was deleted.*delete\('archive', most=375\)"
        with pytest.raises(ValueError, match=refusal):
            await keys.update("large", Tree, lambda tree: tree.delete("archive"))
        held = await keys.get("large", Tree)
        with pytest.raises(ValueError, match=refusal):
            held.delete("archive")
        assert len(held) == fitting + 2
        for _ in range(3):
            await keys.update("large", Tree, lambda tree: tree.delete("archive", most=375))
        assert [len(await keys.get(key, Tree)) for key in ("fits", "large")] == [0, 0]
