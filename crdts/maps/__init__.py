"""Maps: `ORMap`, whose values are CRDTs, and `LWWMap`, whose values are plain. Start reading at `or_map.py`."""

lazy from crdts.maps.or_map import ORMap, check_clearing, run_nested

__all__ = ["ORMap", "check_clearing", "run_nested"]
