"""Prints the seeds that show a planted bug: `python -m tests.simulation.find_seed NAME COUNT`."""

import argparse

from replication.testing import Schedule, SimulationError
from tests.simulation import planted_fork_bugs, planted_tidying_bugs  # noqa: F401 - they plant their bugs
from tests.simulation.planted_bugs import PLANTED


def main() -> None:
    bugs = {bug.name: bug for bug in PLANTED}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("name", choices=bugs, metavar="NAME", help="the first argument of the bug's `@plant`")
    parser.add_argument("count", type=int, metavar="COUNT", help="how many seeds to try, from its `first_seed` on")
    arguments = parser.parse_args()
    bug = bugs[arguments.name]
    for seed in range(bug.first_seed, bug.first_seed + arguments.count):
        try:
            Schedule(seed, draw_plan=bug.draw_plan, core_type=bug.core_type, disk_type=bug.disk_type).run()
        except SimulationError as error:
            print(seed, error.promise, "(expected)" if error.promise in bug.breaks else "(not expected)", flush=True)


if __name__ == "__main__":
    main()
