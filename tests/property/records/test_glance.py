"""`find` reads the bytes of a state, and `get` its CRDT. Both give the same fields, whatever the values and edits."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdts import ORMap
from replication.records import form
from replication.records.glance import glance
from tests.property.records.all_fields import FIELDS, fields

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
