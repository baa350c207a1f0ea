"""The plain forms of a `Tree`: the arguments of its actions, and its state.

    add, move   the time, the node, its parent and its position; then its dead children, which must stay deleted
    delete      the deleted nodes, and their descendants
    change      actions of the map of values
    tidy        the stamps of placements, the nodes whose values go, and the waste of other values; or nothing

A state has a column (`crdts.causality.columns`) for each part of the placements: times, dots, nodes, parents and
positions. The name with the number 0 stands for the top. Two more columns have the indexes of the struck placements,
and for each twice the dot of its deletion, plus 1 if the node itself was deleted. Last are the values, by the numbers
of the names.
"""
# ruff: noqa: SLF001 - a tree drives the map in it by the parts that its author writes

from typing import Any

from crdts.causality.columns import dump_numbers, dump_words, load_numbers, load_words
from crdts.causality.packed_dots import Decoder, Encoder
from crdts.causality.stamps import check_time, dump_stamps, load_stamps, stamps_in
from crdts.causality.wire import expect
from crdts.maps.or_map import ORMap
from crdts.tree.placements import Placement
from crdts.tree.positions import check_position, rank_of
from crdts.tree.shape import Shape

_PARTS = 8


def check_placement(argument: Any) -> None:
    """Check the argument of "add" or "move"."""
    expect(type(argument) is tuple and len(argument) >= 4, "a time, a node, a parent and a position")
    expect(type(argument[1]) is str and (argument[2] is None or type(argument[2]) is str), "names of nodes")
    check_time(argument[0])
    check_position(argument[3])
    if len(argument) > 4:
        _check_nodes(argument[4:])


def check_deletion(argument: Any) -> None:
    """Check the argument of "delete"."""
    expect(type(argument) is tuple and len(argument) == 2, "nodes and their descendants")
    _check_nodes(argument[0])
    _check_nodes(argument[1])


def check_change(argument: Any) -> None:
    """Check the argument of "change"."""
    expect(type(argument) is tuple, "changes of values")
    for part in argument:
        expect(type(part) is tuple and len(part) == 2 and part[0] in ("update", "remove", "delete"), "an action")
        ORMap._check(*part)
        _check_nodes(part[1][:1] if part[0] == "update" else part[1:])


def check_waste(argument: Any) -> None:
    """Check the argument of "tidy"."""
    expect(type(argument) is tuple and len(argument) in (0, 3), "stamps, nodes and the waste of values")
    if argument:
        stamps_in(argument[0])
        _check_nodes(argument[1])
        ORMap._check("tidy", argument[2])


def _check_nodes(nodes: Any) -> None:
    expect(type(nodes) is tuple and {str}.issuperset(map(type, nodes)), "names of nodes")


def dump_tree(shape: Shape, values: ORMap[str], encoder: Encoder) -> tuple[Any, ...]:
    """Return the state as plain values."""
    table, stamps = values._clock.table, sorted(shape.placements)
    rows = [shape.placements[stamp] for stamp in stamps]
    names: dict[str | None, int] = {None: 0}
    struck = {index: shape.strikes[stamp] for index, stamp in enumerate(stamps) if stamp in shape.strikes}
    dots: list[Any] = encoder.dots_of_keys([table.pack_dot(*strike[1:]) for strike in struck.values()])
    return (
        *dump_stamps(stamps, table, encoder),
        dump_words([row.node for row in rows], names),
        dump_words([row.parent for row in rows], names),
        dump_words([row.position for row in rows], {}),
        dump_numbers(struck),
        dump_numbers([2 * dot + strike[0] for dot, strike in zip(dots, struck.values(), strict=True)]),
        {names.get(node, node): entries for node, entries in values._dump(encoder).items()},
    )


def load_tree(plain: Any, values: ORMap[str], decoder: Decoder) -> Shape:
    """Check what `dump_tree` returned, load the values into an empty map, and return the shape."""
    expect(type(plain) is tuple and len(plain) == _PARTS, "placements, strikes and values")
    table = values._clock.table
    stamps = load_stamps(plain[0], plain[1], table, decoder)
    names: list[str | None] = [None]
    distinct_positions: list[bytes] = []
    nodes, parents = load_words(plain[2], str, names), load_words(plain[3], str, names)
    positions = load_words(plain[4], bytes, distinct_positions)
    expect(len(stamps) == len(nodes) == len(parents) == len(positions), "columns of one length")
    expect(None not in nodes, "names of nodes")
    for position in distinct_positions:
        check_position(position)

    indexes, deletions = load_numbers(plain[5]), load_numbers(plain[6])
    expect(len(indexes) == len(deletions) and all(0 <= index < len(stamps) for index in indexes), "strikes")
    strikes = {
        stamps[index]: (bool(deletion % 2), *table.unpack(decoder.dot(deletion // 2)))
        for index, deletion in zip(indexes, deletions, strict=True)
    }

    expect(type(plain[7]) is dict, "the values of nodes")
    if plain[7]:  # a tree at the deepest level of maps can have nodes, but its own map would be too deep
        owners = load_words(tuple(plain[7]), str, names)
        expect(None not in owners, "names of nodes")
        values._load(dict(zip(owners, plain[7].values(), strict=True)), decoder)
    rows = map(Placement, stamps, nodes, parents, positions, map(rank_of, positions, nodes))
    return Shape(dict(zip(stamps, rows, strict=True)), strikes)
