"""`examples/field_service`: two customers on one hub."""

from pathlib import Path

import anyio
import pytest

from examples.field_service import main


def test_each_customer_gets_only_its_visits_and_a_lost_tablet_adds_none(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], expected_warnings
) -> None:
    expected_warnings.append("this device was revoked")
    anyio.run(main, tmp_path)
    assert capsys.readouterr().out.splitlines() == [
        "ana knows ['boiler']",
        "ben knows ['boiler', 'lift']",
        "cleo knows ['freezer']",
        "prices: {'filter': 12}",
        "replica 'ana' may only read its space; nothing was written",
        "ben is locked out",
        "minutes for acme: {'ana': 30, 'ben': 45}",
        "minutes for zeta: {'cleo': 20}",
    ]
