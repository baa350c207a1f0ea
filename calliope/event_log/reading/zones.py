"""Read the time zone after a time of day: `Z`, `+01:00`, `GMT+1` or `CET`.

`GMT+1` is one hour ahead of UTC, as people and browsers write it; POSIX and dateutil invert the sign. An abbreviation
stands for one offset in every season. If it has several meanings in use, such as `CST`, the user must state the offset.
"""

import re
from collections.abc import Mapping

from calliope.event_log.problems import TIME_FORMAT, UnclearValueError

_NAMES_BY_OFFSET = {
    "-10:00": "HST",
    "-09:00": "AKST",
    "-08:00": "AKDT",
    "-07:00": "MST PDT",
    "-06:00": "MDT",
    "-05:00": "EST",
    "-04:00": "EDT",
    "-03:00": "BRT",
    "+00:00": "Z UT UTC GMT WET",
    "+01:00": "CET MEZ WEST WAT",
    "+02:00": "CEST MESZ EET SAST",
    "+03:00": "EEST MSK EAT",
    "+08:00": "HKT SGT AWST",
    "+09:00": "JST KST",
    "+09:30": "ACST",
    "+10:00": "AEST",
    "+10:30": "ACDT",
    "+11:00": "AEDT",
    "+12:00": "NZST",
    "+13:00": "NZDT",
}

_OFFSETS = {name: offset for offset, names in _NAMES_BY_OFFSET.items() for name in names.split()}

_MEANINGS = {
    "AST": ("-04:00 (Atlantic)", "+03:00 (Arabia)"),
    "BST": ("+01:00 (Britain)", "+06:00 (Bangladesh)"),
    "CDT": ("-05:00 (North America)", "-04:00 (Cuba)"),
    "CST": ("-06:00 (North America)", "+08:00 (China)", "-05:00 (Cuba)"),
    "IST": ("+05:30 (India)", "+01:00 (Ireland)", "+02:00 (Israel)"),
    "PST": ("-08:00 (North America)", "+08:00 (Philippines)"),
}

_OFFSET = re.compile(r"(?:UTC|GMT)?\s?([+-])(\d\d?)(?::?([0-5]\d))?", re.IGNORECASE)

ZONE = (
    r"(?:(?:UTC|GMT)\s?[+-]\d\d?(?::?\d\d)?|[+-]\d\d:?\d\d|[+-]\d\d(?!\S)"
    rf"|{'|'.join(sorted([*_OFFSETS, *_MEANINGS], key=len, reverse=True))}|(?-i:[A-Z]{{1,4}}T))(?![^\W_])"
)
"""The pattern of a zone, for use with `re.IGNORECASE`. Nearly all abbreviations end with T."""

STATED = re.compile(r"([A-Za-z]{1,4}[Tt])=([+-](?:0\d|1[0-4]):[0-5]\d)")
"""Matches the part of a time format that states the offset of an abbreviation."""


def offset_of(zone: str, stated: Mapping[str, str]) -> str:
    """Return the offset of a zone, such as "+01:00".

    Args:
        zone: a text that matches `ZONE`.
        stated: offsets that the user has stated, by abbreviation.

    Raises:
        UnclearValueError: the abbreviation is unknown or has several meanings.
        ValueError: the offset is invalid.
    """
    if match := _OFFSET.fullmatch(zone):
        return f"{match[1]}{match[2].zfill(2)}:{match[3] or '00'}"
    if not zone.isalpha():
        raise ValueError(f"{zone!r} is not an offset from UTC")
    name = zone.upper()
    if offset := stated.get(name) or _OFFSETS.get(name):
        return offset
    meanings = _MEANINGS.get(name)
    problem = f"{name} can be {' or '.join(meanings)}" if meanings else f"{name} is not a known time zone"
    example = meanings[0][:6] if meanings else "+01:00"
    raise UnclearValueError(f"{problem}; state its offset, as in {name}={example}", TIME_FORMAT)
