"""A node that archives its events, and is killed while a given write of the journal or the archive is under way.

python -m tests.integration.journals.archiving_node JOURNAL ARCHIVE WRITE SECONDS
"""

import asyncio
import sys

from calliope.retention import remover
from calliope.retention.replicated import mover
from replication import Node
from tests.integration.journals.archiving import killed_at


async def main(url: str, archive: str, fatal: int, seconds: float) -> None:
    remover.STEP_RECORDS, mover.SEGMENT_BYTES = 6, 200
    async with (
        Node.open(url, replica_id="anna", archive=archive) as node,
        killed_at(node.journal, fatal, seconds),
    ):
        await node.journal.archive(prefix="chat")


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], sys.argv[2], int(sys.argv[3]), float(sys.argv[4])))
