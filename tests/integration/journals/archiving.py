"""A process that applies retention rules, and is killed while a given write of the journal or the archive is under way.

python -m tests.integration.journals.archiving JOURNAL ARCHIVE WRITE SECONDS
"""

import asyncio
import os
import signal
import sys
from contextlib import asynccontextmanager
from datetime import timedelta
from itertools import count

from calliope import Journal
from calliope.domain import Retention, RetentionRule
from calliope.retention import remover

RULES = (
    RetentionRule("delete", older_than=timedelta(0), prefix="d", whole_streams=True),
    RetentionRule("archive", older_than=timedelta(0), prefix="c", whole_streams=True),
    RetentionRule("archive", older_than=timedelta(0)),
)


@asynccontextmanager
async def killed_at(journal: Journal, fatal: int, seconds: float):
    writes = count()

    def counted(write):
        async def call(*arguments, **options):
            if next(writes) == fatal:
                asyncio.get_running_loop().call_later(seconds, os.kill, os.getpid(), signal.SIGKILL)
            return await write(*arguments, **options)

        return call

    for store in (journal.store, journal.reader.archive.store):
        for name in ("append", "remove_events", "delete_stream", "remove_replicated_events", "remove_event_entries"):
            if hasattr(store, name):
                setattr(store, name, counted(getattr(store, name)))
    yield
    if next(writes) > fatal:
        await asyncio.Event().wait()


async def main(url: str, archive: str, fatal: int, seconds: float) -> None:
    remover.STEP_RECORDS = 6
    async with Journal.open(url, archive=archive) as journal, killed_at(journal, fatal, seconds):
        await Retention(journal, *RULES).apply()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4])))
