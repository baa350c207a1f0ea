"""Whatever happens to three devices, their records equal a plain model, and none counts as synced too early."""

import secrets

import pytest

from replication.keys.following import key_changes, mirror
from replication.keys.watching import Watches
from replication.keys.writes.commit_batch import CommitBatch
from replication.operation import unsynced
from replication.operation.confirmations import Confirmations
from replication.records import form
from replication.records.local.table_copy import TableCopy
from replication.records.unknown import Origin
from tests.helpers.scale import FULL, scaled
from tests.property.records.story import tell

QUICK_SEEDS = range(2, 6)
SOAK_SEEDS = 200


@pytest.mark.slow
@pytest.mark.parametrize("seed", QUICK_SEEDS)
def test_the_first_stories_end_well(seed, folder_in_memory):
    tell(seed, folder_in_memory)


@pytest.mark.soak(seconds=40)
@pytest.mark.release_check
def test_many_more_stories_end_well(folder_in_memory):
    new_seeds = [secrets.randbelow(10**9) for _ in range(20 if FULL else 0)]
    for seed in (*range(QUICK_SEEDS.stop, QUICK_SEEDS.stop + scaled(SOAK_SEEDS)), *new_seeds):
        tell(seed, folder_in_memory)


_notify, _write_part = Watches.notify, form._write_part


def write_with_the_mark(value, name, crdt, old, new, newest):
    _write_part(value, name, crdt, old, new if name else new | {"": form.FORMAT}, newest)


def notify_only_of_entries(self, key, log_id, *rest):
    if log_id is not None:
        _notify(self, key, log_id, *rest)


async def no_keys(*_):
    return set()


async def no_stamps(*_):
    return {}


BUGS = {
    "a bookmark hides later changes": (mirror, "changed_since", no_keys),
    "an edit brings a deleted record back": (form, "_write_part", write_with_the_mark),
    "an old class drops unknown fields": (Origin, "kept", lambda _self, _value, plain: plain),
    "a start trusts every row of the index": (key_changes, "_stamp_of", lambda _: b"same"),
    "the index misses snapshots": (Watches, "notify", notify_only_of_entries),
    "all that is written counts as confirmed": (Confirmations, "confirmed", lambda self: self._store.vector),
    "what is compacted counts as confirmed": (unsynced, "_stored_keys", no_keys),
    "a transaction drops its events": (CommitBatch, "add_events", lambda *_: None),
    "a start overlooks the rows of a table": (TableCopy, "stamps", no_stamps),
}


@pytest.mark.soak
@pytest.mark.parametrize("name", BUGS)
@pytest.mark.release_check(sample=2)
def test_a_planted_bug_is_found(name, monkeypatch, folder_in_memory):
    def tell_some():
        for seed in range(1, 60, 2):
            tell(seed, folder_in_memory)

    monkeypatch.setattr(*BUGS[name])
    with pytest.RaisesGroup(AssertionError, flatten_subgroups=True, allow_unwrapped=True):
        tell_some()
