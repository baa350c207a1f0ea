import pytest

from calliope.stores.rows.removed_ranges import RemovedRanges

RANGES = [(1, 3), (5, 5), (10, 20), (30, 40)]


@pytest.mark.parametrize("read_at_once", [1, 2, 10])
def test_a_gap_is_explained_if_all_of_it_was_removed(read_at_once: int) -> None:
    removed = RemovedRanges(lambda position: [each for each in RANGES if each[1] >= position][:read_at_once])
    gaps = [(2, 3), (4, 4), (5, 5), (5, 6), (10, 12), (13, 20), (21, 35), (30, 40), (41, 41)]
    explained = [gap for gap in gaps if removed.explain(*gap)]
    assert explained == [(2, 3), (5, 5), (10, 12), (13, 20), (30, 40)]
