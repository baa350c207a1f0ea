"""`find` reads the bytes of a state, and `get` its CRDT. Both give the same fields, whatever the values and edits."""

from dataclasses import dataclass
from typing import Annotated, Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdts import ORMap, PNCounter, Text
from replication.records import form
from replication.records.fields import fields_of
from replication.records.glance import glance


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
edits = st.tuples(st.integers(0, 1), st.fixed_dictionaries({}, optional=fields), st.booleans())


@pytest.mark.slow
@given(st.fixed_dictionaries(fields), st.lists(edits, max_size=5))
def test_a_glance_reads_what_the_crdt_shows_or_declines(first, steps):
    form.insert(FIELDS, anna := ORMap("anna"), first)
    assert glance(anna.to_bytes()) is not None
    replicas = anna, anna.copy("ben")
    for writer, changes, merges in [(0, {}, False), *steps]:
        value = replicas[writer]
        form.write(FIELDS, value, old := form.read(FIELDS, value), old | changes, value.copy())
        if merges:
            value.merge(replicas[1 - writer])
        if (parts := glance(value.to_bytes())) is not None:
            assert form.to_json(form.read_parts(FIELDS, parts)) == form.to_json(form.read(FIELDS, value))
            assert not any(form.conflicts_in(FIELDS, value))
