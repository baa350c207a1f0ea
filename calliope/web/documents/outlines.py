"""Keeps the outlines of recent updates: Python reads an update ten times as slowly as pycrdt loads it."""

import threading
from collections import OrderedDict

from calliope.web.documents.checking import Outline, outline_of

KEPT_BYTES_MAX = 64 * 1024 * 1024
"""About how much memory the kept updates and outlines of a process take, besides the largest one."""


class _Outlines:
    def __init__(self) -> None:
        self._kept = OrderedDict[bytes, tuple[Outline, int]]()
        self._bytes = 0
        self._lock = threading.Lock()

    def get(self, update: bytes) -> Outline:
        """Return `outline_of` an update. The caller must not change it."""
        with self._lock:
            if found := self._kept.pop(update, None):
                self._kept[update] = found  # with this object as the key, its next lookup compares no bytes
                return found[0]
        outline = outline_of(update)
        parts = len(outline.values) + len(outline.containers) + len(outline.parents) + len(outline.wide_texts)
        parts += len(outline.floats) + sum(map(len, outline.orders))
        size = min(2 * len(update) + 150 * parts + 1000 * (1 + len(outline.clocks)), KEPT_BYTES_MAX * 3 // 4)
        with self._lock:
            if update not in self._kept:
                self._kept[update] = outline, size
                self._bytes += size
            while self._bytes > KEPT_BYTES_MAX:
                self._bytes -= self._kept.popitem(last=False)[1][1]
        return outline


outlined = _Outlines().get
