"""A follower moves between sites of this release and the last one."""

import pytest

from tests.integration.releases.driver import CommandError

pytestmark = pytest.mark.slow

without_marks = pytest.mark.releases("0.13.0")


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


@without_marks
def test_an_old_site_reads_past_the_marks_and_brings_them_back_to_a_new_disk(old, new, site, tmp_path):
    lisbon = site.node("lisbon").start(old)
    berlin = site.node("berlin", peers=[lisbon]).start(new)
    reserve(berlin, "1", "ada")
    assert berlin.do("mail_at_home") == ["ada"]
    reserve(berlin, "2", "grace")
    assert lisbon.do("guests") == ["ada", "grace"]
    berlin.kill()
    replaced = site.node("berlin", peers=[lisbon], url=str(tmp_path / "new-disk.db")).start(new)
    assert replaced.do("mail_at_home", {"resume": True}) == ["grace"]
    replaced.do("wait_until_held", "all")
    with pytest.raises(CommandError, match="another journal, of replica 'berlin'"):
        lisbon.do("mail_at_home")


@without_marks
def test_nothing_resumes_after_an_old_home_until_that_is_upgraded(old, new, site):
    lisbon = site.node("lisbon").start(old)
    berlin = site.node("berlin", peers=[lisbon]).start(new)
    reserve(berlin, "1", "ada")
    assert berlin.do("mail_at_home") == ["ada"]
    reserve(berlin, "2", "grace")
    assert lisbon.do("mail_at_home", {}) == ["ada", "grace"]
    lisbon.do("wait_until_held", "all")
    with pytest.raises(CommandError, match="no home has reported"):  # Berlin's own marks are outdated
        berlin.do("mail_at_home", {"resume": True})
    lisbon.restart(new)
    assert lisbon.do("mail_at_home") == []
    reserve(lisbon, "3", "edsger")
    assert berlin.do("mail_at_home", {"resume": True}) == ["edsger"]
