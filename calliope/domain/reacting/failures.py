"""`waits_for`: the one rule that says whether a failed attempt counts, for jobs, deliveries and steps."""

from collections.abc import Callable
from typing import Literal

from calliope.domain.reacting.outages import is_journal_away, is_missing_file, is_postgres_away

type Unavailable = Literal["file", "journal", "postgres", "service"]

type Policy = frozenset[Unavailable]
"""What a kind of work waits for without using up its attempts."""

JOB: Policy = frozenset({"journal", "postgres"})

STEP: Policy = frozenset({"file", "journal", "postgres", "service"})
"""A step with `attempts` of its own has asked for a limit, so `Retries` counts its outages too."""

COMMAND: Policy = frozenset({"file", "journal", "postgres", "service"})

LONE_COMMAND: Policy = COMMAND - {"service"}
"""For a command that fails while others succeed: only its own destination does not answer."""


def waits_for(error: Exception, policy: Policy, is_outage: Callable[[BaseException], bool]) -> Unavailable | None:
    """Return what the work waits for after an error; None if the attempt counts. `is_outage` may be the user's test."""
    lacks_file = is_missing_file(error)
    if "file" in policy and lacks_file and is_outage(error):
        return "file"
    if "journal" in policy and is_journal_away(error):  # the work is not to blame, whatever `is_outage` says
        return "journal"
    if "postgres" in policy and is_postgres_away(error) and is_outage(error):
        return "postgres"
    return "service" if "service" in policy and not lacks_file and is_outage(error) else None
