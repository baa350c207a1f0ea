"""What `verify` and the backup commands say about files that records refer to, and that are not there."""

from pathlib import Path

from calliope.errors import CalliopeError
from calliope.journal import Journal
from calliope.stores.replica.record_files import beside
from replication.commands.output import counted
from replication.records.inspection.missing_files import count_missing_files


def described_missing(count: int) -> str:
    """Return a clause for a number of missing files; nothing for none."""
    return f"{counted(count, 'referenced file')} {'is' if count == 1 else 'are'} missing" if count else ""


async def missing_in_backup(journal: Path) -> str:
    """Return a clause about the files that a saved journal lacks; nothing if it has all."""
    try:
        async with Journal.open(journal, read_only=True) as saved:
            return described_missing(await count_missing_files(saved, [beside(journal)]))
    except (CalliopeError, OSError) as error:  # the backup is complete, so the command must not fail
        return f"missing files were not counted: {error}"
