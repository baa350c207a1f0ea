"""Questions and answers omit only what the asker has reported on the same connection."""

import pytest

from replication.core.messages import Answer, Entries, Question
from replication.core.settings import Settings
from tests.unit.replication.core.replicas import Replica, entries, vector

OLD = vector(pod=3)


def aged(*, ordered=True):
    anna = Replica(settings=Settings(ordered=ordered)).meet("carla")
    return anna.hear("carla", Entries(entries("pod~1", 1, 3))).meet("ben", OLD).write()


@pytest.mark.parametrize(("ordered", "named"), [(True, vector(anna=1)), (False, vector(anna=1, pod=3))])
def test_a_question_omits_what_the_peer_was_told_unless_that_can_be_lost(ordered, named):
    anna = aged(ordered=ordered)
    anna.do(anna.core.ask(anna.now, "read", 2))
    assert [question.vector for question in anna.messages(Question, "ben")] == [named]


def test_an_answer_names_what_the_asker_lacks_and_the_question_is_passed_on_whole():
    sent = aged().hear("ben", Question("ben", 1, vector(ben=1))).take_sent()
    assert ("ben", Answer("ben", 1, "anna", vector(anna=1))) in sent
    assert ("carla", Question("ben", 1, vector(ben=1, pod=3))) in sent


@pytest.mark.parametrize("through", ["ben", "carla"])
def test_a_restored_asker_is_told_of_what_it_once_held(through):
    anna = aged()
    if through == "ben":  # otherwise the connection of its earlier run still looks open
        anna.do(anna.core.disconnected(anna.now, "ben"))
        anna.meet("ben", vector(pod=1))
    [answer] = anna.hear(through, Question("ben", 1, vector())).messages(Answer)
    assert answer.vector == vector(anna=1, pod=3)
