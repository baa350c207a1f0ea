"""Fixtures of the PostgreSQL tests. A file that needs another server or URL defines its own."""

from collections.abc import Iterator

import pytest

from calliope.stores.postgres.writing.group_commit.protocol import GroupCommit
from tests.helpers.postgres import OwnServer, new_schema, own_server, url_of_schema
from tests.integration.postgres.statements import PATIENCE_SECONDS


@pytest.fixture(scope="session")
def running() -> Iterator[OwnServer]:
    """A server on which tests may create roles and end connections, but which they never kill."""
    with own_server() as server:
        yield server


@pytest.fixture
def url(running: OwnServer) -> str:
    return f"{url_of_schema(running.url, new_schema())}&timeout={PATIENCE_SECONDS:g}"


@pytest.fixture
def offers(monkeypatch: pytest.MonkeyPatch) -> list[bool]:
    """For each offer of group commit that got an answer, whether it was written."""
    offers, commit = list[bool](), GroupCommit.commit

    def commit_and_note(*arguments):
        outcome = commit(*arguments)
        offers.append(bool(outcome.records))
        return outcome

    monkeypatch.setattr(GroupCommit, "commit", commit_and_note)
    return offers
