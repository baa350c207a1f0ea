"""The model of `replicated_on_postgres.py` on NATS: one of the three journals is in JetStream, opened twice."""

from collections.abc import Iterator

import pytest

from tests.helpers import nats
from tests.property.machines import run_machine
from tests.property.replicated_on_postgres import PostgresReplicatedJournals


@pytest.fixture(scope="module")
def machine() -> Iterator[type[PostgresReplicatedJournals]]:
    """Provide a state machine whose journals are streams of one server."""
    with nats.server() as url:

        class Machine(PostgresReplicatedJournals):
            def new_url(self) -> str:
                return nats.url_of_journal(url, nats.new_journal())

        yield Machine


@pytest.mark.soak
def test_two_open_journals_of_one_stream_and_two_in_memory_behave_like_the_model(machine):
    run_machine(machine, examples=12, steps_max=30)
