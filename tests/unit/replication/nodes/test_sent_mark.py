"""Only the journal for which a mark was made reaches it, in the same run of the machine, and if no entry is missing."""

import pytest

from replication.restarts import sent_mark
from replication.restarts.sent_mark import PLACE_BYTES, PLACES, SentMark


@pytest.fixture
def path(tmp_path):
    return tmp_path / "marks"


def noted(path, *numbers, seal=b"seal", log_id="anna~1", journal="boot 1 2"):
    """Record numbers, and end without closing; return the mark as the next start opens it."""
    mark = SentMark(path, journal)
    mark.begin(seal, log_id, 0)
    for number in numbers:
        mark.note(log_id, number)
    mark.close()
    return SentMark(path, journal)


@pytest.mark.parametrize(("held", "is_reached"), [(4, False), (5, True), (6, True)])
def test_a_journal_reaches_the_mark_if_it_holds_all_that_was_sent(path, held, is_reached):
    assert noted(path, 3, 5, 4).is_reached(b"seal", "anna~1", held) is is_reached


def test_nothing_is_known_of_another_log_or_after_another_start(path):
    mark = noted(path, 5)
    assert not mark.is_reached(b"seal", "anna~2", 5)
    assert not mark.is_reached(b"other", "anna~1", 5)
    assert not mark.is_reached(b"", "anna~1", 5)


def test_nothing_is_known_after_the_machine_has_started_again_or_of_another_file(path):
    noted(path, 5)
    for journal in ("boot2 1 2", "boot 1 3"):
        assert not SentMark(path, journal).is_reached(b"seal", "anna~1", 5)


def test_nothing_is_known_where_no_seal_could_be_written(path):
    assert not noted(path, 5, seal=b"").is_reached(b"", "anna~1", 5)


def test_if_two_journals_share_one_place_the_last_one_has_a_mark(path, monkeypatch):
    monkeypatch.setattr(sent_mark, "PLACES", 1)
    first = noted(path, 5, journal="one")
    assert noted(path, 3, journal="two").is_reached(b"seal", "anna~1", 3)
    assert not first.is_reached(b"seal", "anna~1", 5)


def test_the_marks_of_all_journals_take_a_bounded_space(path):
    for number in range(200):
        noted(path, 1, journal=f"boot {number}").close()
    assert path.stat().st_size <= PLACES * PLACE_BYTES


def test_a_damaged_mark_says_nothing(path):
    mark = noted(path, 5)
    data = bytearray(path.read_bytes())
    data[-PLACE_BYTES + 7] = 1  # as if only one entry had been sent
    path.write_bytes(data)
    assert not mark.is_reached(b"seal", "anna~1", 5)


def test_a_link_in_place_of_the_file_is_not_followed(path, tmp_path):
    path.symlink_to(tmp_path / "elsewhere")
    with pytest.raises(OSError, match="marks"):
        SentMark(path, "boot 1 2")
    assert not (tmp_path / "elsewhere").exists()


def test_a_system_without_shared_memory_has_no_mark(tmp_path, monkeypatch):
    monkeypatch.setattr(sent_mark, "MEMORY", tmp_path / "missing")
    assert SentMark.of(tmp_path) is None
