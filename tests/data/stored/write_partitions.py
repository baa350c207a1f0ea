"""Write a journal with a projection in four partitions, four events behind: python write_partitions.py FILE.db.gz.

`tests/integration/domain/test_partitions_killed.py` opens it with later versions.
"""

import gzip
import sys
from datetime import timedelta
from pathlib import Path
from tempfile import TemporaryDirectory

import anyio

from calliope import Journal
from tests.unit.domain.projections.of_numbers import Ignored
from tests.unit.domain.projections.partitions import count, mails


async def write(path: Path) -> None:
    async with Journal.open(path) as journal:
        await journal.event_stream("old", Ignored).persist([Ignored(1), Ignored(2)])
        await count(journal, range(4))
        await journal.delete_events(stream_id="old", older_than=timedelta(0))
        await mails(journal, []).catch_up()
        await count(journal, range(4, 8))


if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        anyio.run(write, Path(folder, "journal.db"))
        Path(sys.argv[1]).write_bytes(gzip.compress(Path(folder, "journal.db").read_bytes(), mtime=0))
