"""Writes `mark-times-1.db.gz`: Lisbon's journal, with restated marks that have times, and the note of a first run.

Berlin's receptor has handled the sales "0" to "5", and not the sale "open". Lisbon's saga first ran after all of them.
"""

import asyncio
import gzip
import tempfile
from pathlib import Path

from calliope.domain.reacting.moves.restating import restated_marks
from replication import Node
from tests.helpers.waiting import until
from tests.unit.replication.homes.box_office import receptor, saga, sell

SAMPLE = Path(__file__).with_name("mark-times-1.db.gz")


async def write(folder: Path) -> None:
    async with Node.open("memory://", replica_id="berlin", listen="127.0.0.1:0") as berlin:
        mails: list[str] = []
        for names in ("0", "1", "2", "345"):
            for name in names:
                await sell(berlin, name)
            async with receptor(berlin.journal, mails, home="berlin").running():
                await until(lambda last=names[-1]: last in mails)
        [marks] = await berlin.journal.streams("calliope:home:marks:").run_collect()
        assert await restated_marks(berlin.journal, marks, lambda _: True)
        await sell(berlin, "open")
        async with Node.open(folder / "lisbon.db", replica_id="lisbon", peers=[berlin.address]) as lisbon:
            await lisbon.sync()
            async with saga(lisbon.journal, [], home="lisbon", after="now").running():
                pass


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        asyncio.run(write(Path(temporary)))
        SAMPLE.write_bytes(gzip.compress(Path(temporary, "lisbon.db").read_bytes(), mtime=0))
