"""Counters: plain ones, those inside a map, and one that never goes below zero. Begin with `plain.py`."""

lazy from crdts.counters.plain import GCounter, PNCounter

__all__ = ["GCounter", "PNCounter"]
