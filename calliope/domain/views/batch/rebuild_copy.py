"""`RebuildCopy`: what a `SqlView` needs only while it is the copy that a rebuild or `verify` fills."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from uuid import uuid4

from sqlalchemy.ext.asyncio import AsyncConnection

from calliope.domain.projections.copies import KeptCopy, UnusableCopyError
from calliope.domain.views.batch.fence import Fence
from calliope.domain.views.tables.offsets import entry_of


@dataclass
class RebuildCopy:
    """The state of a copy, in a SQLite file or a PostgreSQL schema of its own.

    Attributes:
        kept: the terms on which the copy outlasts its rebuild.
        is_resumed: whether an earlier rebuild has left these tables, with their rows.
        fence: keeps the handlers from changing the tables in use. None on SQLite, where those are in another file.
        holder: the id of this rebuild. The copy's label has it until the copy is lost or another process takes it.
        unlogged: the tables that the switch must make logged again; see `unpublish`.
    """

    kept: KeptCopy = field(default_factory=KeptCopy)
    is_resumed: bool = False
    fence: Fence | None = None
    holder: str = field(default_factory=lambda: uuid4().hex)
    unlogged: Sequence[str] = ()

    async def check_held(self, connection: AsyncConnection, name: str) -> None:
        """Refuse a copy that was lost with a connection. Its search path would lead on to the tables in use."""
        if self.fence is not None and (await entry_of(connection, "")).view_id != self.holder:
            raise UnusableCopyError(name)
