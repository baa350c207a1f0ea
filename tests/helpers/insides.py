"""Questions that several tests ask of private members, so that a renaming changes one place."""


def has_paused_gossip(node) -> bool:
    """Return whether the next gossip round of a node is more than an hour away."""
    return node._engine._ticks._ticks_at > node._engine._clock() + 3600


def is_all_stable(node) -> bool:
    """Return whether every entry that a node holds is causally stable."""
    return node._core.stable == node._core.vector


def quiet_line_to_hub(device):
    """Return what keeps a device's connection to its hub quiet."""
    return device._engine.lines.quiet["hub"]


def open_spaces_of(hub) -> list:
    """Return the spaces that a hub has open, without waking any."""
    return list(hub._spaces._open.values())
