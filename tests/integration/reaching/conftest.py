from collections.abc import Iterator

import pytest

from tests.integration.reaching.places import Pair, pair_of_servers


@pytest.fixture(autouse=True)
def _short_pauses(monkeypatch) -> None:
    monkeypatch.setattr("calliope.flow.Backoff.pause_seconds", lambda *_: 0.02)


@pytest.fixture(scope="package")
def pair() -> Iterator[Pair]:
    """Servers for the tests that disrupt only a database of their own."""
    with pair_of_servers() as servers:
        yield servers
