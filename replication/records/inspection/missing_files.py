"""`count_missing_files`: how many files the records of a journal refer to that are not in its folders."""

from collections.abc import Sequence
from pathlib import Path

from calliope.journal import Journal
from calliope.runtime.threads import run_in_thread
from calliope.stores.replica.record_files import files_in
from calliope.stores.replica_store import StoredState
from replication.engine.files.file import find_ids
from replication.engine.files.references import references_in
from replication.keys.key_space import KeySpace
from replication.records import form
from replication.records.inspection.journal_keys import FoundKey, JournalKeys


class _RecordsWithFiles(JournalKeys):
    """Decodes only the records that can have a file, so that a journal without files costs little."""

    async def _found(self, keys: KeySpace, key: str, stored: StoredState | None) -> FoundKey:
        if stored is not None and key not in keys.behind and not find_ids(stored.body):
            return FoundKey(key, exists=False)
        return await super()._found(keys, key, stored)


async def count_missing_files(journal: Journal, folders: Sequence[Path]) -> int:
    """Return the number of referenced files that none of the folders has. Unreadable records do not count.

    Raises:
        JournalError: the journal cannot be read.
    """
    if not journal.store.can_replicate:
        return 0
    records = _RecordsWithFiles(journal.store, journal.now() / 1e6, values=True, records=True)
    used = set[str]()
    place: str | None = ""
    while place is not None:
        page, place = await records.page(form.PREFIX, place)
        for found in page:
            if found.value is not None:
                used.update(references_in(found.value.to_bytes()))
    for folder in folders:  # after the records, because a running node stores a file before its record
        used.difference_update(file.name for file in await run_in_thread(files_in, folder))
    return len(used)
