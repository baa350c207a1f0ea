from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.releases.driver import THIS_RELEASE, Site, checked_out, site_in
from tests.integration.releases.ledger import Ledger


@pytest.fixture(scope="session")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The code of 0.3.0."""
    return checked_out("0.3.0", tmp_path_factory.mktemp("release"))


@pytest.fixture
def new() -> Path:
    return THIS_RELEASE


@pytest.fixture(params=["old first", "new first"])
def releases(request: pytest.FixtureRequest, old: Path, new: Path) -> tuple[Path, Path]:
    """Both releases in both orders, so that each plays each role."""
    return (old, new) if request.param == "old first" else (new, old)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with site_in(tmp_path) as opened:
        yield opened


@pytest.fixture
def ledger() -> Ledger:
    return Ledger()
