"""Among many logs, only changed checksums are looked up, and every fork is still found."""

from random import Random
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from crdts import VersionVector
from replication.core.forks.checksums import CACHED_LOGS_MIN, Checksums
from replication.core.messages import ChecksumRun, Entries
from tests.unit.replication.core.replicas import Replica, digest, entry

LOGS = [f"pod-{number:02}~1" for number in range(2 * CACHED_LOGS_MIN)]


def test_the_checksums_of_a_vector_are_right_while_they_are_learned_and_dropped():
    random, checksums = Random(1), Checksums({}, 0, ring=(16, 4))
    held, asked = dict.fromkeys(LOGS, 0), dict.fromkeys(LOGS, 1)
    for _ in range(600):
        grown, other = random.choices(LOGS, k=2)
        held[grown] += 1
        checksums.learn([ChecksumRun(grown, held[grown], random.randbytes(4))])
        asked[other] = random.choice([0, held[other], held[other], held[other] + 1])
        vector = VersionVector(asked)
        expected = [checksums.of(*last).to_bytes(4, "big") for last in sorted(vector.items())]
        assert checksums.of_last(vector) == b"".join(expected)


@pytest.fixture
def anna():
    anna = Replica().meet("ben").meet("carla").hear("ben", Entries(tuple(entry(log_id, 1) for log_id in LOGS)))
    return anna.hear("carla", digest_like(anna))


def digest_like(replica, held=None, forked_place=None):
    checksums = bytearray(replica.acknowledgement(replica.held).checksums)
    if forked_place is not None:
        checksums[4 * forked_place] ^= 1
    return replace(digest("carla", held or replica.held), checksums=bytes(checksums))


@pytest.mark.parametrize("place", [0, 7, len(LOGS) - 1])
def test_a_fork_of_an_unchanged_log_is_reported_until_the_peer_is_repaired(anna, place):
    assert anna.core.forks == {}
    anna.hear("carla", digest_like(anna, forked_place=place))
    assert anna.core.forks["carla"].log_id == LOGS[place]
    anna.do(anna.core.disconnected(anna.now, "carla"))
    anna.do(anna.core.connected(anna.now, "carla"))
    assert anna.hear("carla", digest_like(anna)).core.forks == {}


def test_an_entry_that_is_still_being_stored_is_compared(anna):
    anna.is_slow = True
    anna.hear("ben", Entries((entry(LOGS[3], 2),)))
    anna.hear("carla", digest_like(anna, anna.held.increment(LOGS[3]), forked_place=3))
    assert anna.core.forks["carla"].number == 2


def test_only_the_log_in_which_a_peer_is_ahead_is_looked_up(anna):
    with patch.object(Checksums, "of", autospec=True, side_effect=Checksums.of) as look_up:
        anna.hear("carla", digest_like(anna, anna.held.increment(LOGS[3])))
    assert [call.args[1:] for call in look_up.call_args_list] == [(LOGS[3], 2)]
