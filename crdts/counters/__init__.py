"""Counters: plain ones, those inside a map, and one that never goes below zero. Begin with `plain.py`."""

from crdts.counters.embedded import _AmountsByDot as _AmountsByDot  # registers the form of counters in maps
from crdts.counters.plain import GCounter, PNCounter, check_amount, checked_amount

__all__ = ["GCounter", "PNCounter", "check_amount", "checked_amount"]
