"""What commands for events say about the keys and records that they do not show."""

from calliope.errors import JournalError
from calliope.journal import Journal
from replication.commands.output.lines import counted, echo, safe
from replication.records.inspection.counts import KeyCounts, count_keys

COLLECTIONS_MAX = 50
"""How many collections to name."""


def described(counts: KeyCounts) -> str:
    """Return counts as text, such as "1 key and 3 records (sites: 1, visits: 2)"."""
    parts = [counted(counts.keys, "key")] if counts.keys else []
    if counts.document_keys:
        parts.append(f"{counted(counts.document_keys, 'key')} of Yjs documents")
    if counts.collections:
        names = [f"{name!r:.100}"[1:-1] + f": {count:,}" for name, count in sorted(counts.collections.items())]
        shown = ", ".join(names[:COLLECTIONS_MAX]) + (", …" if len(names) > COLLECTIONS_MAX else "")
        parts.append(f"{counted(counts.collections.total(), 'record')} ({shown})")
    return " and ".join(parts)


async def mention_keys(journal: Journal, sentence: str) -> None:
    """If a journal has keys, print a sentence with their counts in the place of {}, to standard error.

    It is printed in a script too, where an empty output would otherwise pass for all that the journal has.
    """
    try:
        what = described(await count_keys(journal))
    except JournalError as error:  # the events were read, so the command has done its work
        what = f"keys that cannot be counted ({error})"
    if what:
        echo(safe(sentence.format(what)), err=True)
