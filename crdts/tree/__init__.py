"""`Tree` and its parts. Start reading at `tree.py`, and then `placements.py`."""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from crdts.tree.tree import DELETION_BYTES_MAX, Tree

_offer(__name__, {".tree": "DELETION_BYTES_MAX Tree"})

__all__ = ["DELETION_BYTES_MAX", "Tree"]
