"""When a silent connection is given up, and which host a new connection tries first."""

from types import SimpleNamespace

import pytest

from calliope.stores.postgres.client import hosts, takeover
from calliope.stores.postgres.client.hosts import note_host, primary_first
from calliope.stores.postgres.client.takeover import Server, has_taken_over, is_suspect

OLD, NEW = Server("1", is_standby=False, is_pooled=False), Server("2", is_standby=False, is_pooled=False)
STANDBY, POOLED_STANDBY = Server("3", is_standby=True, is_pooled=False), Server("3", is_standby=True, is_pooled=True)


@pytest.fixture(autouse=True)
def _new_process(monkeypatch):
    monkeypatch.setattr(takeover, "_replaced", set())
    monkeypatch.setattr(hosts, "_primaries", {})


def connection(in_hot_standby: str = "off") -> object:
    return SimpleNamespace(info=SimpleNamespace(parameter_status={"in_hot_standby": in_hot_standby}.get))


@pytest.mark.parametrize(
    ("found", "own", "in_hot_standby", "is_given_up"),
    [
        (NEW, OLD, "off", True),
        (OLD, OLD, "off", False),
        (None, OLD, "off", False),
        (STANDBY, OLD, "off", False),
        (NEW, None, "off", True),
        (NEW, STANDBY, "on", False),
        (NEW, STANDBY, "off", True),
        (NEW, POOLED_STANDBY, "off", False),
    ],
)
def test_only_another_primary_ends_the_wait_for_a_primary(found, own, in_hot_standby, is_given_up):
    assert has_taken_over(found, own, connection(in_hot_standby)) == is_given_up


def test_a_replaced_server_is_suspect_until_it_answers_again():
    assert not is_suspect(OLD)
    has_taken_over(NEW, OLD, connection())
    assert (is_suspect(OLD), is_suspect(NEW)) == (True, False)
    takeover.clear_suspicion(OLD)
    assert not is_suspect(OLD)


@pytest.mark.parametrize(
    ("given", "changed"),
    [
        ({"host": "a,b", "port": "1,2"}, {"host": "b,a", "port": "2,1"}),
        ({"host": "b,b", "port": "1,2"}, {"port": "2,1"}),
        ({"host": "a,b", "port": "2"}, {"host": "b,a"}),
        ({"host": "a,b"}, {"host": "b,a"}),
        ({"host": "a,b", "target_session_attrs": "any"}, {}),
        ({"host": "a,b", "hostaddr": "192.0.2.1,192.0.2.2"}, {}),
        ({"host": "a,b", "port": "1,2,3"}, {}),
    ],
)
def test_the_last_primary_comes_first_unless_the_order_is_a_choice(given, changed):
    settings = {"target_session_attrs": "read-write", **given}
    assert primary_first(settings) == settings
    note_host(settings, "b", 2)
    assert primary_first(settings) == settings | changed
