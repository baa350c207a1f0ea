"""Compare three journals that exchange their logs in any order with a model, a list of the entries that each has seen.

Two journals are in memory. The third is in a file, and is killed and opened again. Each replica has several handles
on each stream, as a web server with a resolver has.
"""

from tests.property.machines import run_machine
from tests.property.replicated_journals import ReplicatedJournals


def test_three_journals_behave_like_the_model() -> None:
    run_machine(ReplicatedJournals, examples=25, steps_max=30)
