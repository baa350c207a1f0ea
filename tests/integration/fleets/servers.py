"""A primary that acknowledges no commit without its standby, also just after a promotion."""

import copy
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.helpers.folders import temporary_files_in_memory
from tests.helpers.postgres import OwnServer, own_server
from tests.integration.reaching.places import sql, start_standby

_SETTINGS = """
synchronous_standby_names = '*'
wal_keep_size = 1GB
wal_retrieve_retry_interval = 100ms
track_commit_timestamp = on
commit_delay = 2000  # the files are in memory, so this stands for the sync of a disk
commit_siblings = 0
shared_buffers = 16MB
"""


class Servers:
    """Both servers.

    Attributes:
        link: a symbolic link to the folder with the primary's socket. Like a floating address, it follows a promotion.
        url: the address of the primary, through that link.
    """

    def __init__(self, primary: OwnServer) -> None:
        self.primary, self.standby = primary, copy.copy(primary)
        self.standby.folder = primary.folder.with_name("standby")
        self.standby.url = primary.url.replace(str(primary.folder), str(self.standby.folder))
        self.link = primary.folder.with_name("primary")
        self.link.symlink_to(primary.folder)
        self.url = primary.url.replace(str(primary.folder), str(self.link))

    def sql(self, statement: str) -> list[Any]:
        return sql(self.url, statement)

    def promote(self) -> None:
        """Replace a primary that does not run. Commits then wait until the old one is back as a standby."""
        self.standby.start()
        assert sql(self.standby.url, "SELECT pg_promote()") == [(True,)]
        self.primary, self.standby = self.standby, self.primary
        self.link.unlink()
        self.link.symlink_to(self.primary.folder)
        start_standby(self.standby, self.primary)


@contextmanager
def synchronous_servers() -> Iterator[Servers]:
    with temporary_files_in_memory(), own_server() as primary:
        primary.stop()
        with (primary.folder / "postgresql.conf").open("a") as settings:
            settings.write(_SETTINGS)
        primary.start()
        servers = Servers(primary)
        standby = servers.standby
        start_standby(standby, primary)
        try:
            yield servers
        finally:
            standby.stop()
