"""`examples/inspections`: records on two tablets and a hub, with a photo."""

import anyio
import pytest

from examples.inspections.__main__ import main


@pytest.mark.slow
def test_offline_edits_merge_and_the_photo_reaches_the_other_tablet(tmp_path, capsys):
    anyio.run(main, tmp_path)
    assert capsys.readouterr().out.splitlines() == [
        "anna, offline: ['Mill: open (not yet synced)', 'Lift: open']",
        "anna, synced: ['Mill: open', 'Lift: open']",
        "ben sees: {'roof': True, 'valve': False} [b'a photo of the valve']",
        "report: ['1 done, minutes: 45, photos: 1', '1 open, minutes: 0, photos: 0']",
    ]
