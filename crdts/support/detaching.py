"""Copy the argument of an operation, so that its caller cannot change it afterwards."""

from typing import Any


def detached(argument: Any) -> Any:
    """Return an equal value that shares no dict, list, set or bytearray with the given one."""
    kind = type(argument)
    if kind is tuple or kind is list:
        return kind(map(detached, argument))
    if isinstance(argument, dict):
        copied = argument.copy()  # keeps the class of a `defaultdict` or a `Counter`
        for key, item in argument.items():
            copied[key] = detached(item)
        return copied
    return argument.copy() if kind is set or kind is bytearray else argument
