"""A follower moves between sites of this release and the last one."""

import pytest

pytestmark = pytest.mark.slow


def reserve(node, seat: str, guest: str) -> None:
    node.do("edit_seat", seat, guest, follows="journal")
    node.do("wait_until_held", "all")


def test_a_parked_command_moves_between_the_releases_and_back(releases, site):
    berlin = site.node("berlin").start(releases[0])
    lisbon = site.node("lisbon", peers=[berlin]).start(releases[1])
    reserve(lisbon, "1", "ada")
    assert berlin.do("text_at_home", "bill") == ["receipt ada"]
    reserve(berlin, "2", "grace")
    assert lisbon.do("text_at_home", "", resume=True) == ["bill ada", "receipt grace", "bill grace"]
    reserve(lisbon, "3", "edsger")
    assert berlin.do("text_at_home", "", resume=True) == ["receipt edsger", "bill edsger"]
