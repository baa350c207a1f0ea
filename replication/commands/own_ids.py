"""Reads the `NAME:ID` with which an operator names a job, a timer or a workflow."""

import re
from collections.abc import Iterator

from calliope.domain.reacting.own_streams import NAME_BYTES_MAX, reserved_name
from calliope.limits import STREAM_ID_BYTES_MAX, checked_text


def splits(kind: str, name: str) -> Iterator[tuple[str, str]]:
    """Yield each way to read `SET:ID` that can name one of a kind. Both parts may contain colons."""
    for colon in re.finditer(":", name):
        set_name, own_id = name[: colon.start()], name[colon.end() :]
        try:
            checked_text("name", set_name, NAME_BYTES_MAX)
            checked_text("stream id", f"{reserved_name(kind, set_name)}:{own_id}", STREAM_ID_BYTES_MAX)
        except ValueError:
            continue
        yield set_name, own_id
