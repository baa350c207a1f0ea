"""With many logs, the facts `held` and `confirmed` stay small, and are read back whole or not at all."""

import json
from functools import partial

import pytest

from crdts import VersionVector
from replication.core import based_facts
from replication.core.based_facts import BasedFact
from replication.core.links.peer_reports import CONFIRMED, confirmed_in, encode_confirmed
from tests.data.stored.write_many_logs import ENDED, GROWN, LAGGING, REPORTS
from tests.helpers.samples import for_each_sample

LATER = GROWN.merge(VersionVector({f"later~{number:x}": 1 for number in range(600)}))


def parts_for(fact, ours, reports):
    return fact.changed(ours, partial(encode_confirmed, reports))


def after(facts, parts):
    return {name: fact for name, fact in (facts | {each.name: each.fact for each in parts}).items() if fact is not None}


@for_each_sample("many-logs-1.json")
def test_stored_facts_are_read(sample):
    facts = {name: bytes.fromhex(fact) for name, fact in json.loads(sample.read_text())["facts"].items()}
    assert confirmed_in(facts, LATER) == confirmed_in(facts, LAGGING) == REPORTS


def test_with_few_logs_the_fact_has_the_form_that_earlier_releases_read():
    few = VersionVector({"a~1": 2})
    [part] = parts_for(BasedFact(CONFIRMED, {}), few, {"b": few})
    assert (part.name, part.fact) == (CONFIRMED, b"\x81\xa1b\x81\xa3a~1\x02")


def test_a_change_takes_a_few_bytes_also_after_a_restart():
    facts = after({}, parts_for(BasedFact(CONFIRMED, {}), ENDED, {"ben": ENDED}))
    restarted = BasedFact(CONFIRMED, facts, GROWN)
    assert parts_for(restarted, GROWN, {"ben": ENDED}) == []
    [part] = parts_for(restarted, GROWN, REPORTS)
    assert len(part.fact) < 100
    assert confirmed_in(after(facts, [part]), GROWN) == REPORTS


def test_a_crash_while_the_base_is_replaced_leaves_no_wrong_vector(monkeypatch):
    monkeypatch.setattr(based_facts, "_PART_BYTES", 2_000)
    fact = BasedFact(CONFIRMED, {})
    facts = after({}, parts_for(fact, ENDED, REPORTS))
    parts = parts_for(fact, LATER, {"ben": LATER})
    found = [confirmed_in(after(facts, parts[:count]), LATER) for count in range(len(parts) + 1)]
    assert found == [REPORTS, *[{}] * (len(parts) - 2), {"ben": LATER}, {"ben": LATER}]


@pytest.mark.parametrize("had_base", [False, True])
def test_the_whole_form_of_an_earlier_release_counts_until_it_is_replaced(had_base):
    facts = after({}, parts_for(BasedFact(CONFIRMED, {}), ENDED, REPORTS)) if had_base else {}
    facts[CONFIRMED] = encode_confirmed({"ben": LAGGING}, VersionVector())
    assert confirmed_in(facts, GROWN) == {"ben": LAGGING}
    facts = after(facts, parts_for(BasedFact(CONFIRMED, facts, GROWN), GROWN, REPORTS))
    assert (CONFIRMED in facts, confirmed_in(facts, GROWN)) == (False, REPORTS)


def test_after_a_failure_all_parts_are_stored_again():
    fact = BasedFact(CONFIRMED, {})
    parts_for(fact, ENDED, REPORTS)
    fact.failed()
    assert confirmed_in(after({}, parts_for(fact, ENDED, REPORTS)), ENDED) == REPORTS
