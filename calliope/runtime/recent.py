"""`Recent`: a dictionary that keeps the newest entries and drops the oldest."""

from collections import OrderedDict


class Recent[K, V](OrderedDict[K, V]):
    """A dictionary that keeps only the entries that were set last.

    Args:
        entries_max: the maximum number of entries.
    """

    def __init__(self, entries_max: int) -> None:
        super().__init__()
        self._entries_max = entries_max

    def __setitem__(self, key: K, value: V) -> None:
        super().__setitem__(key, value)
        self.move_to_end(key)
        if len(self) > self._entries_max:
            self.popitem(last=False)
