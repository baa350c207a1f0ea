"""What CRDTs can contain: elements of sets and lists, keys of maps, and values of registers.

Start reading at `forms.py`, which decides which values are the same element. `typed.py` encodes dates, dataclasses and
similar values, and `classes.py` knows the classes of the application. `numbering.py` and `noted.py` keep the members
of enums and the types of numbers, and `marks.py` finds the marks of fields.
`equal.py` and `collecting.py` have what makes sets, maps and lists
behave like those of Python. `copies.py` and `results.py` find changes that an update would not store; `thawed.py` makes
that cheap for whole maps. `atoms.py` checks single numbers, texts and bytes.
"""

lazy from crdts.elements.atoms import INT_MAX, INT_MIN
lazy from crdts.elements.forms import (
    check_element,
    check_elements,
    check_hashable,
    check_value,
    distinct,
    freeze,
    hashable,
    identify,
    in_order,
    listed,
    looked_up,
    restored_item,
    restored_items,
    thaw,
    written,
)

__all__ = [
    "INT_MAX",
    "INT_MIN",
    "check_element",
    "check_elements",
    "check_hashable",
    "check_value",
    "distinct",
    "freeze",
    "hashable",
    "identify",
    "in_order",
    "listed",
    "looked_up",
    "restored_item",
    "restored_items",
    "thaw",
    "written",
]
