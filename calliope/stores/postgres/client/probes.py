"""Opens a short connection in the background, and asks which server answers; see `following.py`."""

import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from contextvars import copy_context
from dataclasses import replace
from typing import Any, Literal

from calliope.stores.postgres.client import takeover
from calliope.stores.postgres.client.drivers import end_connection
from calliope.stores.postgres.client.lent import give_back
from calliope.stores.postgres.client.takeover import TIMELINE, WHICH_SERVER, Server

Answer = Server | Literal["refused"] | None
"""The server that has answered; "refused" if it has refused the password; None after any other failure."""


def answer_after(error: Exception) -> Answer:
    """Return the answer of a failed question. libpq gives a failed login no SQLSTATE, so only its text tells."""
    return "refused" if "authentication failed" in str(error) else None


def ask_in_thread(connect: Callable[[], Any], *, with_timeline: bool) -> Future[Answer]:
    """Begin to ask with psycopg 3 or psycopg2.

    Args:
        connect: returns a new connection.
        with_timeline: whether to ask for the timeline too, because several hosts may accept writes.
    """
    answer = Future[Answer]()

    def ask() -> None:
        found: Answer
        try:
            found = _server_behind(connect(), with_timeline=with_timeline)
        except Exception as error:
            found = answer_after(error)
        answer.set_result(found)

    try:
        # An engine's listeners may read the caller's context variables.
        threading.Thread(target=copy_context().run, args=[ask], name="calliope-probe", daemon=True).start()
    except RuntimeError:  # the interpreter is ending, and the last writes must still be made
        answer.set_result(None)
    return answer


def _server_behind(connection: Any, *, with_timeline: bool) -> Server:
    timer = threading.Timer(takeover.PROBE_SECONDS, end_connection, [connection])
    timer.daemon = True
    try:
        timer.start()
        connection.autocommit = True
        with connection.cursor() as cursor:
            cursor.execute(WHICH_SERVER)
            server = Server.of(connection, cursor.fetchone())
            if with_timeline:
                with suppress(connection.DatabaseError):
                    cursor.execute(TIMELINE)
                    return replace(server, timeline=cursor.fetchone()[0])
            return server
    finally:
        timer.cancel()
        if timer.is_alive():
            timer.join()  # it must not break another connection that has the same descriptor
        give_back(connection)
