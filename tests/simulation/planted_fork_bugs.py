"""Bugs in the search for forks that were planted on purpose. Importing this module adds them to `PLANTED`."""

from replication.core.replica import ReplicaCore
from replication.testing import draw_forks
from tests.simulation.planted_bugs import plant


@plant("checksums never compared", "forks", "causal delivery", draw_plan=draw_forks)
class ComparesNothing(ReplicaCore):
    """Accepts every checksum."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._parts.forks._accepts = lambda *_: True


@plant("only entries compared, not vectors", "forks", draw_plan=draw_forks, first_seed=234)
class ComparesNoVectors(ReplicaCore):
    """Does not notice a fork if no entry follows it."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._parts.forks.accepts_vector = lambda *_: True


@plant("checksums lost at a restart", "forks", "causal delivery", draw_plan=draw_forks, first_seed=43)
class RecallsNothing(ReplicaCore):
    """Knows only the checksums of the entries that arrived in this run."""

    def __init__(self, *arguments, facts, **options):
        kept = {name: fact for name, fact in facts.items() if not name.startswith("checksums/")}
        super().__init__(*arguments, facts=kept, **options)

    def recall(self, entries):
        pass


@plant("a snapshot without checksums", "forks", "causal delivery", draw_plan=draw_forks, first_seed=268)
class LearnsNothing(ReplicaCore):
    """Cannot compare the entries that it holds only in states."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._parts.checksums.learn = lambda runs: None


@plant("a fork reported without one", "forks")
class ComparesTheWrongEntry(ReplicaCore):
    """Compares a checksum with that of the entry before."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        ours = self._parts.forks._ours
        self._parts.forks._ours = lambda log_id, number: ours(log_id, number - 1)
