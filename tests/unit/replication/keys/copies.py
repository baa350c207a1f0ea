"""A copy of keys in a dictionary, for the tests of mirrors."""

from collections.abc import Sequence

from replication import KeyChange, Replicator, UnreadableKeyError

UNREADABLE = "unreadable"


class Copy:
    """Has the stamp and the value of each key.

    Attributes:
        written: the keys of all changes so far.
        room: how many more changes it stores before it fails; None: all.
    """

    def __init__(self, rows: dict | None = None) -> None:
        self.rows: dict[str, tuple[bytes, object]] = dict(rows or {})
        self.written: list[str] = []
        self.room: int | None = None

    @property
    def values(self) -> dict[str, object]:
        return {key: value for key, (_, value) in self.rows.items()}

    async def stamps(self, after: str, through: str | None) -> dict[str, bytes]:
        return {key: row[0] for key, row in self.rows.items() if after < key and (through is None or key <= through)}

    async def write(self, changes: Sequence[KeyChange]) -> None:
        for change in changes:
            if self.room is not None:
                if not self.room:
                    raise OSError("the copy is full")
                self.room -= 1
            self.written.append(change.key)
            if change.is_gone:
                self.rows.pop(change.key, None)
            else:
                self.rows[change.key] = change.stamp, UNREADABLE if change.value is None else change.value.value


async def shown(replicator: Replicator, prefix: str) -> dict[str, object]:
    """Return what a copy must have, by reading every key."""
    values = {}
    for key in await replicator.keys(prefix).run_collect():
        try:
            values[key] = (await replicator.find(key)).value
        except UnreadableKeyError:
            values[key] = UNREADABLE
    return values
