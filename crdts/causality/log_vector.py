"""`LogVector`: a version vector that counts the entries of replica logs, and not the operations of one value."""

from crdts.causality.version_vector import VersionVector


class LogVector(VersionVector):
    """For each replica log, the number of an entry."""

    __slots__ = ()


NO_ENTRIES = LogVector()
