"""Maps: `ORMap`, whose values are CRDTs, and `LWWMap`, whose values are plain. Start reading at `or_map.py`."""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from crdts.maps.or_map import ORMap, check_clearing, run_nested

_offer(__name__, {".or_map": "ORMap check_clearing run_nested"})

__all__ = ["ORMap", "check_clearing", "run_nested"]
