"""Which people of a write need a key.

A value that was read after `forget` is only a replacement. If it gave the person a new key when a process manager or
an aggregate stores it again, the erasure would be incomplete again. So such a value is stored as it is.

Invariant: a `False` or `0` of a person who has a key, or was never forgotten, is encrypted. Otherwise the journal would
show it for ever: only the other values would be encrypted.
"""

from collections.abc import Mapping
from enum import IntEnum
from typing import Any

from calliope.limits import PAYLOAD_BYTES_MAX, REQUEST_EVENTS_MAX
from calliope.personal.keyring import Keyring
from calliope.personal.marks import MarkedField, marks_of

_COLLECTIONS = (list, tuple, set, frozenset)


class Need(IntEnum):
    """What the value of a personal field needs."""

    NOTHING = 0
    """None, or an empty text that replaces itself. The length of its box would show that text anyway."""
    KEY_UNLESS_FORGOTTEN = 1
    KEY = 2


Needs = dict[str, Need]
"""The highest need of each subject."""


def need_of(mark: MarkedField, value: Any) -> Need:
    """Return what a value needs, given as an object or as plain data."""
    if value is None:
        return Need.NOTHING
    if isinstance(value, str) and not value:  # it may be the replacement of an earlier type of the field
        return Need.NOTHING if mark.forgotten == "" else Need.KEY_UNLESS_FORGOTTEN
    is_empty = mark.forgotten == [] and isinstance(value, _COLLECTIONS) and not value
    return Need.KEY_UNLESS_FORGOTTEN if is_empty or value in (mark.forgotten, mark.replacement) else Need.KEY


def listed(event_or_events: Any) -> Any:
    """Return the events of a request; none if it will be refused for its size, so that it makes no keys."""
    events = event_or_events if isinstance(event_or_events, (list, tuple)) else (event_or_events,)
    return events if len(events) <= REQUEST_EVENTS_MAX else ()


def needs_in(event_or_events: Any, needs: Needs | None = None) -> Needs:
    """Return the needs of an event or a list of events, added to `needs`. `sealing` rejects invalid subjects."""
    needs = {} if needs is None else needs
    for event in listed(event_or_events):
        for mark in marks_of(type(event)):
            need = need_of(mark, getattr(event, mark.attribute, None))
            for attribute, _ in mark.subjects:
                add_need(needs, getattr(event, attribute, None), need)
    return needs


def add_need(needs: Needs, subjects: Any, need: Need) -> None:
    """Note a need for the value of a field that names one subject or several."""
    several = subjects if isinstance(subjects, _COLLECTIONS) else (subjects,)
    for each in several if len(several) <= PAYLOAD_BYTES_MAX else ():
        if each not in (None, ""):
            needs[str(each)] = max(need, needs.get(str(each), need))


async def subjects_with_keys(keyring: Keyring, needs: Mapping[str, Need], least: Need = Need.NOTHING) -> list[str]:
    """Return the subjects that must get a key, and note in `keyring.keyless` the forgotten ones that get none.

    Args:
        keyring: the keys.
        needs: those of a write.
        least: subjects with a lower need get no key. By default even a person who gave no value gets one, because
            `forget` counts keys, and tells views only of people who had one.
    """
    wanted = [subject for subject, need in needs.items() if need >= least]
    doubtful = [subject for subject in wanted if needs[subject] is not Need.KEY]
    keyless = await keyring.forgotten_among(doubtful) if doubtful and keyring.forgotten_among else ()
    for subject in wanted:
        if subject in keyless:
            keyring.keyless[subject] = True
        else:
            keyring.keyless.pop(subject, None)
    return [subject for subject in wanted if subject not in keyless] if keyless else wanted


async def prepare_keys(keyring: Keyring, needs: Needs, least: Need = Need.NOTHING) -> None:
    """Have the keys for a write at hand, so that the event loop does not ask the key store."""
    await keyring.prepare(await subjects_with_keys(keyring, needs, least) if needs else ())
