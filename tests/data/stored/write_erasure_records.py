"""Write a replica's journal with the small records of erasures: python write_erasure_records.py FILE.tar.gz.

It has a dropped snapshot, a notice with subjects, confirmations, and the report of a worker with a view in memory.
`tests/unit/personal/test_stored_personal_data.py` opens it with later versions.
"""

import sys
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory

import anyio

from calliope.domain.projections.erasures.reports import ErasureReport, WorkerReport
from replication import Node
from tests.unit.personal.people import ADA, GRACE, Happened, Moved, Registered, opened
from tests.unit.personal.replicas import agree, emails, people

WRITTEN_AT = 1_700_000_000_000_000


async def write(folder: Path) -> None:
    """Replica a confirms the notice about ada, but not the one about grace."""
    async with Node.open(
        folder / "shop.db", replica_id="b", listen="127.0.0.1:0", keys=folder / "keys.db", local=["alan"]
    ) as b:
        alans = b.journal.event_stream("alan", Happened)
        for number, event in enumerate([Moved("alan", "GB"), *[Registered("alan", "alan@example.org")] * 2], 1):
            await alans.persist(event)
            await b.journal.snapshots.save_snapshot("alan", f"state {number}", sequence_number=number, keep=1)
        async with Node.open("memory://", replica_id="a", peers=[b.address], keys="memory://") as a:
            await people(a).persist([Registered("ada", ADA), Registered("grace", GRACE)])
            await emails(b, 2)
            await a.journal.forget("ada")
            await agree(a, b)
            await b.wait_until_forgotten("ada")
        await b.journal.forget("grace")
    async with opened(folder, clock=lambda: WRITTEN_AT) as journal:
        worker = WorkerReport("addresses", "", ErasureReport(1))
        await journal.snapshots.save_snapshot("calliope:erased-by:0", worker, sequence_number=1)


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        anyio.run(write, Path(temporary))
        with tarfile.open(sys.argv[1], "w:gz") as archive:
            for name in ("shop.db", "keys.db"):
                archive.add(Path(temporary, name), name)
