"""A record with a field of each kind, and strategies for their values."""

from dataclasses import dataclass
from typing import Annotated, Any

from hypothesis import strategies as st

from crdts import PNCounter, Text
from replication.records.fields import fields_of


@dataclass
class Everything:
    single: Any
    entries: dict[str, Any]
    elements: set[Any]
    items: list[Any]
    text: Annotated[str, Text]
    count: Annotated[int, PNCounter]


FIELDS = fields_of(Everything)

texts = st.text("aü😀\0 ", max_size=6)
flat = st.sampled_from([None, True, False, 0, 1, 1.0, -0.0, 1e300, -(2**63), 2**63 - 1]) | texts
values = flat | st.lists(flat | st.just({"b": [], "a": {}}), max_size=2) | st.dictionaries(texts, flat, max_size=2)
fields = {
    "single": values,
    "entries": st.dictionaries(st.sampled_from(["", "a", "ü"]), values),
    "elements": st.lists(values, max_size=3),
    "items": st.lists(values, max_size=4),
    "text": texts,
    "count": st.integers(-3, 3),
}
