"""Overwrites deleted data with zeros. SQLite would only mark its space as free. The caller has a write transaction."""

from collections.abc import Iterator
from contextlib import contextmanager

import apsw

from calliope.stores.sqlite.files.page import PAGE_BYTES

FREE_BYTES_MAX = 64 * 2**20
"""How much free space `overwrite_free_pages` overwrites. Other writes wait meanwhile, and the log needs that room."""

_FREE_PAGES = "INSERT INTO meta VALUES (zeroblob(?), 0); DELETE FROM meta WHERE rowid = last_insert_rowid()"


@contextmanager
def overwriting(connection: apsw.Connection) -> Iterator[None]:
    """Overwrite with zeros what the block deletes. Other writes do not pay for this."""
    before = connection.pragma("secure_delete")
    connection.pragma("secure_delete", 1)
    try:
        yield
        # The first free page lists the others, so a single one contains only zeros. If another program moved it into
        # the database, without a checksum, it would look like a page that the disk has lost.
        if connection.pragma("freelist_count") == 1:
            connection.execute(_FREE_PAGES, (3 * PAGE_BYTES,))
    finally:
        connection.pragma("secure_delete", before)


def overwrite_free_pages(connection: apsw.Connection) -> None:
    """Overwrite the pages that earlier deletions have freed. They have copies of the rows that SQLite has moved."""
    if count := connection.pragma("freelist_count"):
        with overwriting(connection):
            connection.execute(_FREE_PAGES, (min((count + 1) * PAGE_BYTES, FREE_BYTES_MAX),))
