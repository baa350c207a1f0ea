"""Upcasters: functions that convert payloads of an old schema version to the next one, until they fit the class."""

from collections.abc import Callable
from typing import Any

from calliope.event import EventDefinition, Upcast, definition_of, type_attribute


class UpcasterError(Exception):
    """An upcaster raised an error, which is the cause of this one."""


def upcast[U: Upcast](event_class: type, *, from_version: int) -> Callable[[U], U]:
    """Register an upcaster: a function that converts payloads of one schema version to the next one.

    The function takes and returns the payload as plain data (a dict of fields). It runs when an old event is read; the
    journal is never rewritten. Each function converts to the next version: `@event(version=3)` needs one function from
    1 and one from 2.

        @upcast(ItemAdded, from_version=1)
        def quantity_was_implicit(payload):
            return {**payload, "quantity": 1}

    Raises:
        ValueError: the class has no version after `from_version`, or already has an upcaster from it.
    """
    definition = definition_of(event_class)
    if not isinstance(event_class.__dict__.get(type_attribute), EventDefinition):
        raise ValueError(f"{event_class.__name__} has no versions to upcast: decorate it with @event(version=2)")
    if not 1 <= from_version < definition.version:
        raise ValueError(
            f"from_version must be from 1 to {definition.version - 1} for {definition.name!r}, not {from_version!r}"
        )
    if from_version in definition.upcasters:
        raise ValueError(f"{definition.name!r} already has an upcaster from version {from_version}")

    def register(function: U) -> U:
        definition.upcasters[from_version] = function
        return function

    return register


def missing_upcaster(definition: EventDefinition, from_version: int) -> int | None:
    """Return the first version, from the given one to the current one, that has no upcaster; or None."""
    versions = range(from_version, definition.version)
    return next((version for version in versions if version not in definition.upcasters), None)


def upcasted(definition: EventDefinition, payload: Any, from_version: int) -> Any:
    """Convert a payload from the version with which it was stored to the current one; no upcaster may be missing.

    Raises:
        UpcasterError: an upcaster raised an error.
    """
    for version in range(from_version, definition.version):
        try:
            payload = definition.upcasters[version](payload)
        except Exception as error:
            reason = f"has an upcaster from version {version} that raised {type(error).__name__}: {error}"
            raise UpcasterError(reason) from error
    return payload
