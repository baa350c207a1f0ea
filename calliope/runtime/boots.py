"""Which boot of its machine this process runs in."""

from pathlib import Path

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def boot_id() -> str:
    """Return the random id that Linux draws at each boot; empty on other systems."""
    try:
        return _BOOT_ID.read_text().strip()
    except OSError:
        return ""
