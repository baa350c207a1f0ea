"""Fixtures of the NATS tests. A file that needs another server or URL defines its own."""

from collections.abc import Iterator

import pytest

from tests.helpers.nats import OwnServer, new_journal, own_server, url_of_journal
from tests.integration.nats.server_requests import PATIENCE_SECONDS


@pytest.fixture(scope="module")
def running() -> Iterator[OwnServer]:
    with own_server() as server:
        yield server


@pytest.fixture
def url(running: OwnServer) -> str:
    return url_of_journal(running.url, new_journal(), timeout=PATIENCE_SECONDS)
