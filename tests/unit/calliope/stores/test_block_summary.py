"""A summary never excludes a block with a match, and excludes most others."""

from random import Random

import pytest

from calliope.stores.record import Selection
from calliope.stores.rows.block_summary import ID_RANGES_MAX, BlockSummary, digests, id_ranges, whole_summaries


def summary_of(stream_ids: list[str]) -> BlockSummary:
    return BlockSummary(0, 9, 10, 20, id_ranges(stream_ids), digests({"Paid"}), digests({"red"}))


@pytest.mark.slow
def test_every_beginning_of_every_stream_id_is_found() -> None:
    random = Random(1)
    for common in ("", "x" * 43, "x" * 60):
        ids = [common + "".join(random.choices("ab-é😀", k=random.randint(1, 8))) for _ in range(150)]
        summary = summary_of(ids)
        assert len(summary.stream_ids) <= ID_RANGES_MAX
        assert all(summary.may_contain(Selection(prefix=each[: n + 1])) for each in ids for n in range(len(each)))


def test_a_prefix_between_two_large_families_of_streams_is_excluded() -> None:
    summary = summary_of([f"{family}-{n}" for family in ("order", "user") for n in range(2_000)])
    assert not summary.may_contain(Selection(prefix="parked"))


def test_times_include_their_start_and_exclude_their_end() -> None:
    selections = [Selection(since=20), Selection(since=21), Selection(before=11), Selection(before=10)]
    assert list(map(summary_of(["a"]).may_contain, selections)) == [True, False, True, False]


def test_a_damaged_summary_is_left_out() -> None:
    data = summary_of(["a"]).encoded()
    flipped = [data[:n] + bytes([data[n] ^ 1]) + data[n + 1 :] for n in range(len(data))]
    assert whole_summaries([b"", bytes(4), *flipped, data]) == [summary_of(["a"])]
