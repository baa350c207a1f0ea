"""Nodes of two releases compute equal aggregates and conflicts from the stream that both write."""

import pytest

pytestmark = pytest.mark.slow


def test_both_releases_let_the_last_edit_win_and_judge_a_decision(old, new, site):
    berlin = site.node("berlin").start(old)
    lisbon = site.node("lisbon", peers=[berlin]).start(new)

    def halls_after_a_write_of(writer):
        writer.do("wait_until_held", 2)
        return [replica.do("contents")["hall"] for replica in (berlin, lisbon)]

    for seat in "123":
        berlin.do("reserve", seat, "Ada")
    berlin.do("wait_until_held", 2)
    lisbon.do("edit_seat", "3", "Grace", follows="journal")
    assert halls_after_a_write_of(lisbon) == [{"1": "Ada", "2": "Ada", "3": "Grace"}] * 2

    for guest in ("Ada", "Edsger"):
        berlin.do("reserve", "4", guest)
    berlin.do("wait_until_held", 2)
    lisbon.do("edit_seat", "4", "Grace", follows="observed")  # the policy finds the seat taken
    assert halls_after_a_write_of(lisbon) == [{"1": "Ada", "2": "Ada", "3": "Grace", "4": "Edsger"}] * 2


def test_both_releases_write_one_stream_and_end_equal(releases, site):
    berlin = site.node("berlin").start(releases[0])
    lisbon = site.node("lisbon", peers=[berlin]).start(releases[1])

    def latest_guests():
        for replica in (berlin, lisbon):
            replica.do("wait_until_held", 2)
        assert berlin.do("contents")["hall"] == lisbon.do("contents")["hall"]
        latest = berlin.do("latest_in_hall")
        assert latest == lisbon.do("latest_in_hall")
        return sorted(guest for guest, _, _ in latest)

    berlin.do("edit_seat", "1", "Ada", follows="observed")
    lisbon.do("edit_seat", "1", "Grace", follows="observed")
    assert latest_guests() == ["Ada", "Grace"]
    lisbon.do("settle_hall", "Edsger")
    assert latest_guests() == ["Edsger"]
    berlin.do("edit_seat", "2", "Barbara", follows="journal")
    assert latest_guests() == ["Barbara"]
