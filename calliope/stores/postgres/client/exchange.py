"""`Exchanges`: sends several statements with one write to the socket, and reads all their results with one wait.

psycopg's pipeline sends each statement as soon as it has it. If the first one takes a lock, the server then holds that
lock while Python encodes the next one, and in a busy process each send waits for the GIL again. So this module uses
libpq's pipeline itself (https://www.postgresql.org/docs/current/libpq-pipeline-mode.html), which also takes less CPU
time. Unless a statement begins a transaction, the statements are one transaction, which the server commits by itself.
"""

import re
from collections.abc import Sequence
from functools import cache
from itertools import count
from typing import Any

import psycopg
from psycopg.abc import PQGen
from psycopg.adapt import Transformer
from psycopg.pq import ConnStatus, ExecStatus, Format
from psycopg.pq.abc import PGconn, PGresult
from psycopg.waiting import Ready, Wait

from calliope.stores.postgres.client.arrays import Column

type Parameter = int | str | Column
"""A `bigint`, a `text`, or an array whose type the statement names."""

type Statement = tuple[bytes, Sequence[Parameter]]
"""A text and its parameters. The text marks them with `$1`, `$2` and so on, or in their order with `%s` or `%b`."""

_UNSTATED, _BIGINT, _TEXT = 0, 20, 25


class Exchanges:
    """The exchanges of one connection.

    Args:
        connection: the connection.
    """

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._names: dict[bytes, bytes] = {}
        self._numbers = count()
        self._pgconn = connection.pgconn
        self._loader = Transformer(connection.adapters)

    def results(self, statements: Sequence[Statement], *, prepare: bool) -> PQGen[list[PGresult]]:
        """Return the result of each statement. If the commit fails, its error follows them.

        Pass this generator to the connection's `wait`. If that raises an error, close the connection.
        """
        pgconn, prepared = self._pgconn, list[tuple[int, bytes, bytes]]()
        pgconn.enter_pipeline_mode()
        for place, (text, parameters) in enumerate(statements):
            values, formats = list(map(_encoded, parameters)), [Format.BINARY] * len(parameters)
            if (name := self._names.get(text)) is None:
                oids = list(map(_oid, parameters))
                name = b"calliope_%d" % next(self._numbers) if prepare else b""
                pgconn.send_prepare(name, _numbered(text) if parameters else text, oids)
                prepared.append((place + len(prepared), text, name))
            pgconn.send_query_prepared(name, values, formats, Format.BINARY)
        pgconn.pipeline_sync()
        results = yield from _results_until_sync(pgconn)
        pgconn.exit_pipeline_mode()
        for place, text, name in reversed(prepared):
            if results[place].status == ExecStatus.FATAL_ERROR:
                del results[place + 1]  # the statement was skipped, and this error says why
            elif results.pop(place).status == ExecStatus.COMMAND_OK and prepare:
                self._names[text] = name
        return results

    def first_row(self, result: PGresult) -> tuple[Any, ...] | None:
        """Return the first row of a result, or None if it has none."""
        if not result.ntuples:
            return None
        self._loader.set_pgresult(result, format=Format.BINARY)
        return self._loader.load_row(0, tuple)

    def forget_prepared(self) -> None:
        """Prepare each statement again at its next use."""
        self._names.clear()


def raise_first_error(results: Sequence[PGresult]) -> None:
    """Raise the server's error if one of these results has one."""
    for result in results:
        if result.status == ExecStatus.FATAL_ERROR:
            raise psycopg.errors.error_from_result(result)


def _results_until_sync(pgconn: PGconn) -> PQGen[list[PGresult]]:
    """Only the answer to the Sync message proves the commit, so no result counts before it."""
    while pgconn.flush():
        if (yield Wait.RW) & Ready.R:  # a server that cannot send stops receiving
            pgconn.consume_input()
    results = list[PGresult]()
    try:
        while True:
            while pgconn.is_busy():
                if (yield Wait.R):
                    pgconn.consume_input()
            if (result := pgconn.get_result()) is None:  # follows the result of each statement
                if pgconn.status == ConnStatus.BAD:
                    raise psycopg.OperationalError("the connection is lost")
            elif result.status == ExecStatus.PIPELINE_SYNC:
                return results
            else:
                results.append(result)
    except psycopg.OperationalError as error:
        reasons = [each.get_error_message() for each in results if each.status == ExecStatus.FATAL_ERROR]
        raise psycopg.OperationalError("; ".join([*reasons[:1], str(error)])) from error


def _oid(parameter: Parameter) -> int:
    if isinstance(parameter, Column):
        return _UNSTATED
    return _TEXT if isinstance(parameter, str) else _BIGINT


def _encoded(parameter: Parameter) -> bytes:
    if isinstance(parameter, Column):
        return parameter.data
    return parameter.encode() if isinstance(parameter, str) else parameter.to_bytes(8, signed=True)


@cache
def _numbered(text: bytes) -> bytes:
    numbers = count(1)
    return re.sub(rb"%[sb]", lambda _: b"$%d" % next(numbers), text)
