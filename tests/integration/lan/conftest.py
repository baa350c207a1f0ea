from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.lan.network import Lan, lan_in, why_impossible


@pytest.fixture
def lan(tmp_path: Path) -> Iterator[Lan]:
    if reason := why_impossible():
        pytest.skip(f"this test makes its own network: {reason}")
    with lan_in(tmp_path) as made:
        yield made
