"""The forgotten customer of `examples/forgotten`."""

from pathlib import Path

import anyio
import pytest

from examples import forgotten


def test_the_forgotten_customer_is_in_no_file_and_all_else_stays(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    anyio.run(forgotten.main, tmp_path)
    forgotten.search(tmp_path)
    before, after = capsys.readouterr().out.split("After:")
    assert "St James's Square" in before
    assert "St James's Square" not in after
    assert after.count("(forgotten)") == 4  # in the journal and in the backup
    assert after.count("Ordered(customer_id='customer-17', amount=30)") == after.count("Arlington") == 2
    assert after.endswith("Files that contain the address: none\n")
