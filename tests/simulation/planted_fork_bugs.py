"""Bugs in the search for forks that were planted on purpose. Importing this module adds them to `PLANTED`."""

from replication.core.replica import ReplicaCore
from replication.testing import draw_forks, draw_old_images
from tests.simulation.planted_bugs import plant


@plant("checksums never compared", "forks", "causal delivery", draw_plan=draw_forks)
class ComparesNothing(ReplicaCore):
    """Accepts every checksum."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._parts.forks._accepts = lambda *_: True


@plant("only entries compared, not vectors", "forks", draw_plan=draw_forks, first_seed=301)
class ComparesNoVectors(ReplicaCore):
    """Does not notice a fork if no entry follows it."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._parts.forks.accepts_vector = lambda *_: True


@plant("checksums lost at a restart", "forks", "causal delivery", draw_plan=draw_forks, first_seed=44)
class RecallsNothing(ReplicaCore):
    """Knows only the checksums of the entries that arrived in this run."""

    def __init__(self, *arguments, facts, **options):
        kept = {name: fact for name, fact in facts.items() if not name.startswith("checksums/")}
        super().__init__(*arguments, facts=kept, **options)

    def recall(self, entries):
        pass


@plant("a snapshot without checksums", "forks", "causal delivery", draw_plan=draw_forks, first_seed=281)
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


@plant("seams forgotten", "forks", "causal delivery", draw_plan=draw_old_images)
class KeepsNoSeams(ReplicaCore):
    """Has only the ring of checksums."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._parts.checksums._seams.learn = lambda run: None


@plant("a report that never ends", "forks", draw_plan=draw_forks)
class NeverReadmits(ReplicaCore):
    """Ignores a reported peer until its own restart."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self._parts.forks.readmit = lambda peer: None


@plant("a log begun in this run is never left", "forks", "convergence", draw_plan=draw_forks, first_seed=38)
class BelievesNoChecksums(ReplicaCore):
    """Blames its peers after it has gone back to a memory snapshot."""

    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        believes = self._parts.scrutiny.believes
        self._parts.scrutiny.believes = lambda link, vector, effects, **_: believes(link, vector, effects)
