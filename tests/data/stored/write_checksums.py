"""Writes `progress-marks-2.db.gz`: Lisbon's journal, with marks that have checksums and a divided list of answers.

Each of Berlin's receptors "texts" and "letters" has sent the parts 0, 1 and 3 of six, has parked part 2, and has
stopped. Lisbon has taken over "letters", so it has a note for that one.
"""

import asyncio
import gzip
import tempfile
from pathlib import Path
from unittest.mock import patch

from calliope.domain.reacting.moves import reporting
from replication import Node
from tests.unit.replication.homes.box_office import sell
from tests.unit.replication.homes.newsletters import newsletter, stop_within

SAMPLE = Path(__file__).with_name("progress-marks-2.db.gz")


async def write(folder: Path) -> None:
    async with Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0") as berlin:
        await sell(berlin, "news")
        for name in ("texts", "letters"):
            await stop_within(berlin.journal, "berlin", name)
        async with Node.open(folder / "lisbon.db", replica_id="lisbon", peers=[berlin.address]) as lisbon:
            await lisbon.sync()
            await newsletter(lisbon.journal, "lisbon", print, "letters").take_over(resume=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary, patch.object(reporting, "MARK_ANSWERS_MAX", 3):
        asyncio.run(write(Path(temporary)))
        SAMPLE.write_bytes(gzip.compress(Path(temporary, "lisbon.db").read_bytes(), mtime=0))
