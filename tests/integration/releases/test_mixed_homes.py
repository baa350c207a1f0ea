"""A node of the last release keeps the events and claims of a home, and brings them back to its new disk."""

import pytest

from tests.integration.releases.driver import CommandError

pytestmark = pytest.mark.slow


def test_a_home_on_a_new_disk_catches_up_with_an_old_node(old, new, site, tmp_path):
    lisbon = site.node("lisbon").start(old)
    berlin = site.node("berlin", peers=[lisbon]).start(new)
    berlin.do("reserve_at_home", "1", "ada")
    assert berlin.do("mail_at_home") == ["ada"]
    berlin.do("wait_until_held", "all")
    assert lisbon.do("guests") == ["ada"]
    berlin.stop()
    replaced = site.node("berlin", peers=[lisbon], url=str(tmp_path / "new-disk.db")).start(new)
    assert replaced.do("reserve_at_home", "2", "grace") == {"1": "ada", "2": "grace"}
    with pytest.raises(CommandError, match="take_over"):
        replaced.do("mail_at_home")
