"""`python -m replication.testing SEED`: shows the plan of a seed, and everything that happens in its run."""

import sys
from argparse import ArgumentParser

from replication.testing.plan import (
    draw,
    draw_clones,
    draw_forks,
    draw_large_states,
    draw_newcomers,
    draw_old_images,
    draw_regions,
    draw_restarts,
    draw_slow_links,
    draw_tidying,
)
from replication.testing.promises import SimulationError
from replication.testing.schedule import Schedule

_PLANS = draw, draw_clones, draw_forks, draw_large_states, draw_newcomers, draw_old_images, draw_restarts, draw_tidying
PLANS = {plan.__name__: plan for plan in (*_PLANS, draw_regions, draw_slow_links)}


def main() -> int:
    """Run a random schedule and show its trace; return 1 if a promise was broken."""
    parser = ArgumentParser("python -m replication.testing", description="Repeat the random schedule of a seed.")
    parser.add_argument("seed", type=int)
    parser.add_argument("--newcomers", action="store_true", help="use a plan in which replicas often need snapshots")
    parser.add_argument("--by", choices=PLANS, default="draw", help="the kind of plan that the failure names")
    parser.add_argument("--quiet", action="store_true", help="show only the result")
    arguments = parser.parse_args()
    plan, show = draw_newcomers if arguments.newcomers else PLANS[arguments.by], None if arguments.quiet else _show
    schedule = Schedule(arguments.seed, draw_plan=plan, is_detailed=True, show=show)
    if not arguments.quiet:
        _show(schedule.plan)
    try:
        _show(schedule.run())
    except SimulationError as error:
        _show(str(error).splitlines()[0])
        return 1
    return 0


def _show(line: object) -> None:
    sys.stdout.write(f"{line}\n")


if __name__ == "__main__":
    sys.exit(main())
