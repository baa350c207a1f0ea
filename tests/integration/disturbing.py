"""For tests that disturb a store: pauses that let a machine of any speed progress, and the check afterwards."""

from collections.abc import Iterator, Sized
from random import Random

from calliope.stores.record import StoredRecord

FRUITLESS_MAX = 5
"""After this many pauses in a row without a result, the pauses grow."""


def pauses(random: Random, shortest_seconds: float, longest_seconds: float, results: Sized) -> Iterator[float]:
    """Yield random pauses without end. They grow while `results` does not, because reconnecting can take longer."""
    fruitless = 0
    while True:
        before = len(results)
        yield random.uniform(shortest_seconds, longest_seconds) * max(1, fruitless / FRUITLESS_MAX)
        fruitless = fruitless + 1 if len(results) == before else 0


def check_once_and_in_order(log: list[StoredRecord], replies: list[list[StoredRecord]]) -> None:
    """Check that all acknowledged events are there once, with no other events, and without gaps in their numbers."""
    assert sorted((record for reply in replies for record in reply), key=lambda record: record.position) == log
    positions = [record.position for record in log]
    assert positions == sorted(set(positions))
    for stream_id in {record.stream_id for record in log}:
        numbers = [record.sequence_number for record in log if record.stream_id == stream_id]
        assert numbers == list(range(1, len(numbers) + 1))
