"""The model of `replicated_journals.py`, with one of the three journals on PostgreSQL, opened twice.

The handles of each stream are divided between the two, and either stores the entries of other replicas.
So the memory of each is always out of date.
"""

from collections.abc import Iterator

import pytest

from tests.helpers import postgres
from tests.property.machines import run_machine
from tests.property.replicated_on_postgres import PostgresReplicatedJournals


@pytest.fixture(scope="module")
def machine() -> Iterator[type[PostgresReplicatedJournals]]:
    """Provide a state machine whose journals are schemas of one server."""
    with postgres.server(waits_for_disk=False) as url:

        class OnServer(PostgresReplicatedJournals):
            def new_url(self) -> str:
                return postgres.url_of_schema(url, postgres.new_schema())

        yield OnServer


@pytest.mark.soak
def test_two_open_journals_of_one_schema_and_two_in_memory_behave_like_the_model(machine):
    run_machine(machine, examples=12, steps_max=30)
