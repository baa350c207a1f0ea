"""The file descriptors of a hub. Many systems allow a process only 1,024 until it asks for more."""

import logging
import sys
from contextlib import suppress
from importlib import import_module

SPACE_DESCRIPTORS = 13
"""About how many descriptors an open space needs."""

_WANTED = 65_536, 10_240  # macOS can refuse more than the second, whatever its hard limit is

_log = logging.getLogger("calliope.hub")


def raise_limit() -> int:
    """Raise the soft limit of this process, if the hard limit allows that. Return the soft limit."""
    try:
        resource = import_module("resource")
    except ImportError:  # Windows has no such limit
        return _WANTED[0]
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    soft, hard = (sys.maxsize if each == resource.RLIM_INFINITY else int(each) for each in limits)
    for wanted in _WANTED:
        if soft < (raised := min(wanted, hard)):
            with suppress(ValueError, OSError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (raised, limits[1]))
                return raised
    return soft


class Descriptors:
    """Warns once when the devices and `open_max` open spaces could need more descriptors than `limit`.

    Attributes:
        device_count: how many devices are connected.
    """

    def __init__(self, limit: int, open_max: int) -> None:
        self._limit, self._open_max = limit, open_max
        self._has_warned = False
        self.device_count = 0
        self.add_devices(0)

    def add_devices(self, count: int) -> None:
        """Count devices that have connected; with a negative count, devices that are gone."""
        self.device_count += count
        if self.device_count + SPACE_DESCRIPTORS * self._open_max > self._limit and not self._has_warned:
            self._has_warned = True
            _log.warning(
                "this process may have %d file descriptors, too few for %d open spaces and %d connected devices; "
                "raise its limit (`ulimit -n`, or LimitNOFILE under systemd), or lower open_max",
                self._limit,
                self._open_max,
                self.device_count,
            )
