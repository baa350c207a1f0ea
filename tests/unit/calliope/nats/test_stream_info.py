"""Which descriptions of a stream are believed. The answers have the forms of nats-server's `clusterInfo`."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from calliope import StorageError
from calliope.stores.nats import stream_info as module
from calliope.stores.nats.client.address import NatsAddress
from calliope.stores.nats.client.connection import NatsConnection
from calliope.stores.nats.stream_info import stream_info, stream_info_reaching
from calliope.stores.nats.streams import raise_format

JUST_NOW, LONG_AGO, NEVER = 10**8, 10**10, 0


def answer(last: int, leader: str, **others: int) -> dict[str, object]:
    replicas = [{"name": name, "active": active} for name, active in others.items()]
    return {
        "config": {"metadata": {"calliope.format": "1"}, "description": f"at {last}"},
        "state": {"last_seq": last},
        "cluster": {"name": "c", "leader": leader, "replicas": replicas},
    }


OF_LEADER = answer(9, "b", a=LONG_AGO, c=JUST_NOW)
WITHOUT_LEADER = answer(5, "", a=NEVER, b=LONG_AGO, c=LONG_AGO)
OF_FOLLOWER = answer(5, "b", b=JUST_NOW, c=NEVER)
OF_CUT_OFF_LEADER = answer(5, "a", b=LONG_AGO, c=NEVER)
OF_LEADER_WITH_LOSS = answer(5, "a", b=JUST_NOW, c=LONG_AGO)


class Scripted(NatsConnection):
    """A connection without a server. It gives some answers in turn, and then repeats the last."""

    def __init__(self, *answers: object, timeout: float = 600) -> None:
        super().__init__(NatsAddress.parse(f"nats://127.0.0.1/orders?timeout={timeout}"))
        self._script, self.asked = answers, []

    async def ask(self, message):
        self.asked.append(json.loads(message[1]))
        return SimpleNamespace(data=json.dumps(self._script[min(len(self.asked), len(self._script)) - 1]))

    async def pause_for_leader(self, pauses):
        await asyncio.sleep(0)


@pytest.mark.parametrize("stale", [WITHOUT_LEADER, OF_FOLLOWER])
def test_a_server_that_does_not_lead_is_asked_again(stale):
    assert asyncio.run(stream_info(Scripted(stale, OF_LEADER), "orders")).state.last_seq == 9


def test_a_configuration_is_changed_only_as_the_leader_has_it():
    connection = Scripted(WITHOUT_LEADER, OF_LEADER)
    asyncio.run(raise_format(connection, "orders", 2))
    assert connection.asked[-1] == {"metadata": {"calliope.format": "2"}, "description": "at 9"}


def test_a_leader_that_has_just_woken_up_does_not_prove_a_loss():
    connection = Scripted(OF_LEADER_WITH_LOSS, OF_LEADER_WITH_LOSS, OF_LEADER)
    assert asyncio.run(stream_info_reaching(connection, "orders", 9)).state.last_seq == 9


def test_only_a_leader_with_a_majority_proves_a_loss(monkeypatch):
    monkeypatch.setattr(module, "DOUBT_SECONDS", 0.0)
    assert asyncio.run(stream_info_reaching(Scripted(OF_LEADER_WITH_LOSS), "orders", 9)).state.last_seq == 5
    with pytest.raises(StorageError, match="no leader"):
        asyncio.run(stream_info_reaching(Scripted(OF_CUT_OFF_LEADER, timeout=0.01), "orders", 9))


@pytest.mark.parametrize(
    ("given", "is_cluster"),
    [(OF_LEADER, True), (answer(5, "a"), True), ({"state": {"last_seq": 5}, "cluster": {"leader": "a"}}, False)],
    ids=["no loss", "one copy", "one server"],
)
def test_one_question_is_enough_without_a_loss_or_without_other_copies(given, is_cluster):
    connection = Scripted(given)
    asyncio.run(stream_info_reaching(connection, "orders", 9))
    assert (len(connection.asked), connection.is_to_cluster) == (1, is_cluster)
