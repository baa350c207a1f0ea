"""The place of a view on PostgreSQL can have the oid of its table of offsets."""

import json

from calliope.domain.projections.erasures.places import lasting, upgraded_at
from tests.helpers.samples import for_each_sample


@for_each_sample("table-places-1.json")
def test_the_oid_does_not_change_a_place_but_shows_an_upgrade(sample):
    without, before, after = json.loads(sample.read_text()).values()
    assert lasting(without) == lasting(before) != lasting(after)
    assert (upgraded_at(before, after), upgraded_at(without, after)) == (1798536000.5, None)
