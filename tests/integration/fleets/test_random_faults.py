"""Worker processes write one journal on PostgreSQL through random faults. Then the journal must match their ledgers.

`faults.py` has the faults, and `checks.py` what must hold. The seed chooses the calls, the order of the faults and
their victims, but not the races. Set CALLIOPE_TEST_SEED to try another story.
"""

import asyncio
import os
from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from time import monotonic

import pytest
from psycopg.conninfo import conninfo_to_dict

from tests.helpers.pgbouncer import pgbouncer
from tests.helpers.scale import scaled
from tests.helpers.waiting import eventually
from tests.integration.fleets.checks import Audit
from tests.integration.fleets.faults import Faults
from tests.integration.fleets.fleet import Fleet, Kind, running_fleet
from tests.integration.fleets.servers import Servers, synchronous_servers
from tests.integration.releases.driver import LAST_RELEASE, checked_out

FIRST_SEED = int(os.environ.get("CALLIOPE_TEST_SEED", "1"))

pytestmark = [pytest.mark.soak, pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + scaled(5)))]

USUAL = Kind()


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Kind:
    return Kind(checked_out(LAST_RELEASE, tmp_path_factory.mktemp("release")))


def live_through_faults(
    kinds: Sequence[Kind],
    seed: int,
    folder: Path,
    *,
    is_pooled: bool = False,
    when_healthy: Callable[[Fleet, Servers], None] = lambda _fleet, _servers: None,
) -> None:
    """Run a story, and check the journal. `when_healthy` is called before the first fault and after the last one."""
    with ExitStack() as stack:
        servers = stack.enter_context(synchronous_servers())
        url = stack.enter_context(pgbouncer(servers.url, size=2 * len(kinds))) if is_pooled else servers.url
        address = conninfo_to_dict(url)
        socket = Path(address["host"]) / ".s.PGSQL.5432"
        fleet = stack.enter_context(running_fleet(kinds, socket, address["dbname"], folder, seed))
        faults = Faults(fleet, servers, seed)
        stack.callback(print_story, seed, faults, fleet)
        fleet.goes_on()
        when_healthy(fleet, servers)
        faults.live_through_all()
        when_healthy(fleet, servers)
        fleet.stop()
        violations = asyncio.run(Audit(fleet.ledgers(), faults.exposures).violations(servers.url))
        if violations:
            pytest.fail("\n".join([f"{len(violations)} violations with seed {seed}:", *violations[:10]]))


def print_story(seed: int, faults: Faults, fleet: Fleet) -> None:
    """Print the faults, and between them the warnings and errors that workers got. pytest shows it after a failure."""
    lines, outcomes = list(faults.story), Counter[str]()
    for notes in fleet.ledgers():
        lines += [(time, f"    {notes.path.name} logs: {text}") for time, text in notes.logged]
        for name, write in notes.writes.items():
            outcomes.update(answer.outcome for answer in write.answers)
            failures = [answer for answer in write.answers if answer.error.startswith(("Storage", "JournalBusy"))]
            lines += [(answer.time, f"    {name} is {answer.outcome}: {answer.error}") for answer in failures]
    print(f"CALLIOPE_TEST_SEED={seed}", *[f"{each.name}: {each.kind}" for each in fleet.workers], outcomes, sep="\n")
    for time, text in sorted(lines):
        print(f"{time:.3f} {text:.300}")


def test_workers_of_this_release_and_the_last_one(old, seed, tmp_path):
    live_through_faults([USUAL, USUAL, old, old, USUAL], seed, tmp_path)


@pytest.mark.release_check
def test_workers_behind_pgbouncer(seed, tmp_path):
    live_through_faults([USUAL] * 5, seed, tmp_path, is_pooled=True)


# Group commit

SHARING = Kind(parameters="group_commit=yes")

# Subtransactions give the rows of one commit different values of `xmin`, but they have one time of commit.
_COMMITS = "SELECT position, pg_xact_commit_timestamp(xmin) FROM calliope.event"


def wait_for_shared_commits(fleet: Fleet, servers: Servers) -> None:
    """Return when each worker with the parameter has shared a commit. Otherwise the usual way could hide a fault."""
    now = monotonic()
    wanted = {worker.name for worker in fleet.workers if worker.kind.parameters == SHARING.parameters}

    def check() -> None:
        writes = [write for notes in fleet.ledgers() for write in notes.writes.values() if write.began > now]
        commits, writers = dict(servers.sql(_COMMITS)), defaultdict(set)
        for write in writes:
            if write.parts and write.outcome == "acknowledged":
                last_position, _ = write.answers[-1].places[-1]  # the events of one call can share a row
                if last_position in commits:
                    writers[commits[last_position]].add(write.worker)
        sharing = set().union(*[names for names in writers.values() if len(names) > 1])
        assert sharing == wanted, f"in {len(writers)} commits, the workers {sorted(sharing)} have shared one"

    eventually(check)


def test_group_commit_beside_workers_without_it(old, seed, tmp_path):
    live_through_faults([*[SHARING] * 5, USUAL, old], seed, tmp_path, when_healthy=wait_for_shared_commits)


def test_group_commit_behind_pgbouncer(seed, tmp_path):
    live_through_faults([SHARING] * 5, seed, tmp_path, is_pooled=True, when_healthy=wait_for_shared_commits)
