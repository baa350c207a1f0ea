"""Stamps put changes into one order on every replica: the moves of a `Tree`, and the marks of a `RichText`.

A stamp is a time and the dot of the operation. The time is that of the writer's clock in microseconds, but always
higher than every time in the writer's state. So a change comes after all that it has seen, whatever the clocks say.
The sum of the version would do that too, but it falls when writers are forgotten.
"""

from collections.abc import Collection, Iterable, Mapping
from operator import lt
from typing import Any

from crdts.causality.columns import dump_numbers, load_numbers
from crdts.causality.operation import Operation
from crdts.causality.packed_dots import Decoder, Encoder, Join, ReplicaTable
from crdts.causality.version_vector import COUNTER_MAX
from crdts.causality.wire import check_replica_id, expect

type Stamp = tuple[int, str, int]
"""The time, the replica and the counter."""


def next_time(highest: int, now: float | None) -> int:
    """Return the time of a new change, given the highest one in the state and the time in seconds, if it is known."""
    time = int(now * 1_000_000) if now else 0
    if time <= highest:
        time = highest + 1
    return time if time < COUNTER_MAX else COUNTER_MAX


def check_time(time: Any) -> None:
    """Reject a decoded value that is not the time of a stamp."""
    expect(type(time) is int and 0 < time <= COUNTER_MAX, "a time")


def joined[T](mine: Mapping[Stamp, T], theirs: Mapping[Stamp, T], join: Join, table: ReplicaTable) -> dict[Stamp, T]:
    """Return the changes that both sides have, and those that only one side has seen."""
    pack = table.pack_dot
    kept = {stamp: each for stamp, each in mine.items() if stamp in theirs or join.unseen_there(pack(*stamp[1:]))}
    return kept | {stamp: each for stamp, each in theirs.items() if join.unseen_here(pack(*stamp[1:]))}


def seen_by(operation: Operation, stamps: Iterable[Stamp]) -> set[Stamp]:
    """Return the stamps of those changes that an operation has seen."""
    return {stamp for stamp in stamps if operation.saw(stamp[1], stamp[2])}


# In an operation: for each replica its id, the times and the counters.


def argument_of(stamps: Iterable[Stamp]) -> tuple[Any, ...]:
    """Return stamps as a part of an argument."""
    by_writer: dict[str, list[Stamp]] = {}
    for stamp in sorted(stamps):
        by_writer.setdefault(stamp[1], []).append(stamp)
    return tuple(
        (writer, dump_numbers(stamp[0] for stamp in own), dump_numbers(stamp[2] for stamp in own))
        for writer, own in by_writer.items()
    )


def stamps_in(argument: Any) -> list[Stamp]:
    """Read and check what `argument_of` returned."""
    expect(type(argument) is tuple, "stamps")
    stamps = []
    for group in argument:
        expect(type(group) is tuple and len(group) == 3, "a replica, times and counters")
        check_replica_id(group[0])
        times, counters = load_numbers(group[1]), load_numbers(group[2])
        expect(len(times) == len(counters), "a counter for each time")
        stamps += [(time, group[0], counter) for time, counter in zip(times, counters, strict=True)]
    return stamps


# In a state: a column of times and one of dots.


def dump_stamps(stamps: Collection[Stamp], table: ReplicaTable, encoder: Encoder) -> tuple[Any, Any]:
    """Return sorted stamps as plain values."""
    dots: list[Any] = encoder.dots_of_keys([table.pack_dot(writer, counter) for _, writer, counter in stamps])
    return dump_numbers([stamp[0] for stamp in stamps]), dump_numbers(dots)


def load_stamps(plain_times: Any, plain_dots: Any, table: ReplicaTable, decoder: Decoder) -> list[Stamp]:
    """Load and check what `dump_stamps` returned."""
    times, dots = load_numbers(plain_times), load_numbers(plain_dots)
    expect(len(times) == len(dots), "a dot for each time")
    packed: Iterable[Any] = decoder.dots_of_keys(dots)
    stamps = [(time, *table.unpack(dot)) for time, dot in zip(times, packed, strict=True)]
    expect(all(map(lt, stamps, stamps[1:])), "stamps in order")
    for time in times[:1] + times[-1:]:
        check_time(time)
    return stamps
