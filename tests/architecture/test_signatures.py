"""A class that offers the calls of another one takes the same arguments, and so does the HTTP API."""

import inspect
from inspect import Parameter
from typing import get_overloads

import msgspec
import pytest

from calliope import Journal
from calliope.synchronous import SyncJournal
from replication import Replicator
from replication.asgi import SharedReplicator
from replication.asgi.key_calls import UPDATE_CALLS
from replication.http_api.bodies import OperationRequest
from replication.keys.writes.write import Write, checked_update

ADVICE = 'see "If you add an argument or a call to the replicator" in CONTRIBUTING.md'

SHARED_CALLS = ["delete", "expire", "expiry", "find", "get", "keys", "update", "updates"]

ONLY_OVER_HTTP = {"type", "method", "arguments", "observed", "offsets", "request_age"}
"""The fields of a body that stand for the type, the function, the value from `get` and `RequestId.age`."""

NOT_SYNCHRONOUS = {
    "before_closing",
    "forgotten_count",
    "id",
    "now",
    "reader",
    "reopen_stream",
    "replicated_event_stream",
    "snapshots",
    "store",
}
"""The members of `Journal` that `SyncJournal` lacks. Users reach them with `SyncJournal.call`."""


def members(cls: type) -> set[str]:
    return {name for name in dir(cls) if not name.startswith("_")}


def keywords(function) -> list[tuple[str, str, object]]:
    """Return the name, kind and default of each argument that a caller can pass by name."""
    parameters = inspect.signature(function).parameters.values()
    named = [each for each in parameters if each.kind is not Parameter.POSITIONAL_ONLY and each.name != "self"]
    return [(each.name, each.kind.name, each.default) for each in named]


def options(function) -> dict[str, object]:
    return {name: default for name, kind, default in keywords(function) if kind == "KEYWORD_ONLY"}


def test_the_list_has_each_call_of_a_shared_replicator():
    assert members(SharedReplicator) == set(SHARED_CALLS)


def test_a_shared_replicator_takes_the_arguments_of_a_replicator():
    for name in SHARED_CALLS:
        shared, own = getattr(SharedReplicator, name), getattr(Replicator, name)
        assert keywords(shared) == keywords(own), f"SharedReplicator.{name} differs; {ADVICE}"


def test_each_overload_of_update_has_all_options():
    overloads = [options(each) for each in get_overloads(Replicator.update)]
    assert overloads == [options(Replicator.update)] * 2, f"an overload of Replicator.update differs; {ADVICE}"


def test_a_write_has_a_field_for_each_option_of_update():
    assert Write._field_defaults == options(Replicator.update), f"Write differs; {ADVICE}"
    required = dict.fromkeys(options(Replicator.update), Parameter.empty)
    assert options(checked_update) == required, f"checked_update must take each option without a default; {ADVICE}"


def test_the_newest_call_of_a_shared_node_carries_each_field_of_a_write():
    *_, fields = UPDATE_CALLS.values()
    assert set(fields) == set(Write._fields), f"UPDATE_CALLS needs a new last row; {ADVICE}"


def test_the_body_of_an_http_request_has_each_option_of_update():
    fields = msgspec.structs.fields(OperationRequest)
    defaults = {field.name: field.default for field in fields if field.name not in ONLY_OVER_HTTP}
    assert defaults == options(Replicator.update), f"OperationRequest differs; {ADVICE}"


def test_a_synchronous_journal_lacks_only_the_listed_members():
    assert members(Journal) - members(SyncJournal) == NOT_SYNCHRONOUS


@pytest.mark.parametrize("name", sorted(members(Journal) & members(SyncJournal)))
def test_a_synchronous_journal_takes_the_arguments_of_a_journal(name):
    assert keywords(getattr(SyncJournal, name)) == keywords(getattr(Journal, name))
