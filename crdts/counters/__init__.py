"""Counters: plain ones, those inside a map, and one that never goes below zero. Begin with `plain.py`."""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from crdts.counters.plain import GCounter, PNCounter

_offer(__name__, {".plain": "GCounter PNCounter"})

__all__ = ["GCounter", "PNCounter"]
