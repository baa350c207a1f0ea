"""`SharedQueries`: runs a query on the node's index if that was made with this worker's classes, else on `OwnIndex`.

Classes differ during a deployment. The rows of another class can have other names, defaults and words, or be missing.
A check of the digests precedes each statement in the same call, so no takeover can come between the two.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

import anyio

from calliope.flow import Source
from replication.asgi.own_index import Declared, OwnIndex, about
from replication.errors import ConnectionLostError
from replication.operation.live import Reading, live
from replication.records.backend import Backend, Rows
from replication.records.sql.queries import Query, Statement, quoted

_DIGEST = "substr(digest, 1, 32)"  # the token of a bookmark can follow it


class SharedQueries:
    """The queries of one worker.

    Args:
        backend: reads the keys.
        declared: the collections of this worker, by their names in lower case.
        ask, follow: select and watch on the node's index.
    """

    def __init__(
        self,
        backend: Backend,
        declared: Mapping[str, Declared],
        ask: Callable[[Statement], Awaitable[Rows]],
        follow: Callable[[Statement], Source[Rows]],
    ) -> None:
        self._backend, self._declared, self._ask, self._follow = backend, declared, ask, follow
        self._own: OwnIndex | None = None
        self._using_own = anyio.Lock()
        self._differing: set[str] = set()

    async def select(self, statement: Statement) -> Rows:
        """See `Backend`."""
        while True:
            rows = await self.if_fitting(statement, self._ask(self._checked(statement)))
            if rows is None:
                with suppress(ConnectionLostError):  # another worker takes over
                    rows = await self._select_own(statement)
            if rows is not None:
                return rows

    def watch(self, statement: Statement) -> Source[Rows]:
        """See `Backend`."""
        return Source.from_inlet(
            lambda: _Watch(self, statement, self._follow(self._checked(statement)), self._changes(statement))
        )

    async def if_fitting(self, statement: Statement, answer: Awaitable[Rows]) -> Rows | None:
        """Return the rows in the node's answer to a checked statement; None if they are those of other classes."""
        try:
            (differing, is_unfit), *rows = await answer
        except ValueError:  # the other class may lack a column
            if await self._differs(statement):
                return None
            (differing, is_unfit), *rows = await self._ask(self._checked(statement))  # a takeover may have come between
        self._note(statement, differing)
        if self._own is not None and not self._differing:
            await self.aclose()
        return None if is_unfit else rows

    async def look_again(self, name: str, ids: Sequence[str]) -> None:
        """See `Backend`."""
        async with self._using_own:
            if self._own is not None:
                await self._own.look_again(name, ids)

    async def aclose(self) -> None:
        """Delete the own index, if there is one."""
        with anyio.CancelScope(shield=True):
            async with self._using_own:
                own, self._own = self._own, None
                if own is not None:
                    await own.aclose()

    async def _select_own(self, statement: Statement) -> Rows | None:
        async with self._using_own:
            self._backend.check_open()
            self._own = self._own or OwnIndex(self._backend, self._ask)
            return await self._own.select(statement, self._named_in(statement), partial(self._differs, statement))

    async def _differs(self, statement: Statement) -> bool:
        if not (names := [table.name for table, _ in self._named_in(statement)]):
            return False
        [(differing, is_unfit)] = await self._ask(about(names, self._check(statement)))
        self._note(statement, differing)
        return bool(is_unfit)

    def _note(self, statement: Statement, differing: str | None) -> None:
        self._differing = (self._differing - statement.names) | {*(differing or "").lower().split()}

    def _named_in(self, statement: Statement) -> list[Declared]:
        return [self._declared[name] for name in sorted(statement.names & self._declared.keys())]

    def _check(self, statement: Statement) -> str:
        """Return SQL for one row: the collections that differ in the node's index, and whether the statement minds.

        Only a search minds other terms in the full-text index.
        """
        tables = [table for table, _ in self._named_in(statement)]
        harmless = ", ".join(f"x'{table.digest_of_rows.hex()}'" for table in tables if not statement.tiers)
        differences = " OR ".join(f"name = '{table.name}' AND {_DIGEST} != x'{table.digest.hex()}'" for table in tables)
        columns = f"group_concat(name, ' '), max({_DIGEST} NOT IN ({harmless}))"
        return f"SELECT {columns} FROM _collection WHERE {differences or 0}"

    def _checked(self, statement: Statement) -> Statement:
        return statement._replace(before=f"{self._check(statement)};{statement.before}")

    def _changes(self, statement: Statement) -> Source[Rows]:
        """Yield whenever the node would run a watch again, also after a change of a field that its class lacks."""
        names = [table.name for table, _ in self._named_in(statement)]
        columns = ["random()", *(f"0 AS {quoted(name)}" for name in names)]
        columns += [f"unsynced('{name}', '')" for name in names if name.lower() in statement.query.marked]
        return self._follow(Statement(Query(f"SELECT {', '.join(columns)}", {})))


class _Watch:
    """Passes on the node's results. From the first one of other classes on, it runs the query after each change."""

    def __init__(
        self, queries: SharedQueries, statement: Statement, answers: Source[Rows], changes: Source[Rows]
    ) -> None:
        self._queries, self._statement = queries, statement
        self._answers, self._changes, self._repeated = answers.open(), changes.open(), live(self._read).open()
        self._has_differed = False
        self._shown: Rows | None = None

    async def pull(self, _limit: int, /) -> Sequence[Rows]:
        while (rows := await self._next()) == self._shown:
            pass
        self._shown = rows
        return [rows]

    async def aclose(self) -> None:
        for inlet in (self._answers, self._changes, self._repeated):
            await inlet.aclose()

    async def _next(self) -> Rows:
        if not self._has_differed:
            if (rows := await self._queries.if_fitting(self._statement, self._answer())) is not None:
                return rows
            self._has_differed = True
            await self._answers.aclose()
        return (await self._repeated.pull(1))[0]

    async def _answer(self) -> Rows:
        return (await self._answers.pull(1))[0]

    async def _read(self) -> Reading[Rows]:
        return await self._queries.select(self._statement), partial(self._changes.pull, 1)
