"""Tells a repeated command from a command of another class under the same command id.

The events cannot show that: a repeated command may decide other events than it did the first time. So the id of an
execution ends with a digest of the name of the command's class. Earlier releases store none, and ignore it.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from zlib import crc32

from calliope.domain.unshared import for_each_class
from calliope.event import definition_of
from calliope.events.values.parts import CLASSES_REMEMBERED_MAX


@for_each_class
def digest_of(command_class: type) -> str:
    """Return the digest of the stored name of a class."""
    return _digest(definition_of(command_class).name)


def other_class(digest: str, command_class: type) -> str:
    """Return the name of the class with a stored digest, if that is not the class of this command; otherwise "".

    A class that this process does not have is taken for the former name of this one: commands need no aliases.
    """
    if not digest or digest == digest_of(command_class):
        return ""
    own = definition_of(command_class)
    if digest in map(_digest, own.names):
        return ""
    try:
        names = _names_with(digest)
    except LookupError:
        return ""
    return "" if own.name in names else names[0]


def _digest(name: str) -> str:
    return f"{crc32(name.encode()):08x}"


@lru_cache(CLASSES_REMEMBERED_MAX)
def _names_with(digest: str) -> tuple[str, ...]:
    """Return the name and the aliases of the class with a digest. This takes milliseconds.

    Raises:
        LookupError: there is no such class. That is not cached, because a later import may define it.
    """
    for each in _defined_classes():
        with suppress(Exception):  # the classes of other libraries may do anything
            definition = definition_of(each)
            names = (definition.name, *definition.aliases)
            if each.__module__ != "builtins" and digest in map(_digest, names):
                return names
    raise LookupError(digest)


def _defined_classes() -> Iterator[type]:
    """Yield all classes of this process. A decider does not declare the classes of its commands."""
    seen, waiting = set[int](), list[type]([object])
    while waiting:
        subclasses: list[type] = type.__subclasses__(waiting.pop())
        for each in subclasses:
            if id(each) not in seen:
                seen.add(id(each))
                waiting.append(each)
                yield each
