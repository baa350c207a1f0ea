"""`LogVector`: a version vector that counts the entries of replica logs, and not the changes of one value.

Both kinds have the same names in them, so a comparison would look right and mean nothing: the first change of a key can
be the thousandth entry of its log. A vector that a program builds itself may be of either kind, and is never refused.
"""

from crdts.causality.version_vector import VersionVector


class LogVector(VersionVector):
    """For each replica log, the number of an entry: what a replica holds of all keys and streams together.

    Comparing or merging it with the `version` of a CRDT or of an event raises `TypeError`.
    """

    __slots__ = ()

    _counts_entries = True

    def __eq__(self, other: object) -> bool:
        return False if _is_of_one_value(other) else super().__eq__(other)

    __hash__ = VersionVector.__hash__

    def _check_fits(self, other: VersionVector) -> None:
        if _is_of_one_value(other):
            raise TypeError(
                f"{self!r:.100} counts the entries of replica logs, but the version {other!r:.100} counts the changes "
                "of one key or stream. To learn whether another replica has a change, call `node.unsynced()`"
            )


def check_version(version: object) -> None:
    """Raise `TypeError` if a vector that must be the version of a value counts log entries."""
    if isinstance(version, LogVector) and version:
        raise TypeError(f"expected the version of a value, but {version!r:.100} counts the entries of replica logs")


def _is_of_one_value(vector: object) -> bool:
    return getattr(vector, "_is_of_one_value", False) and bool(vector)  # all kinds share the empty vector


NO_ENTRIES = LogVector()
