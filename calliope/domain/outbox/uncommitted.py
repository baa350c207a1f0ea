"""Tells a relay of rows that were added in Django's `TestCase`, which never commits them.

The relay runs in another thread than the test, and Django has a connection for each thread. So `add` notes the test's
transaction here.
"""

from typing import Any
from weakref import WeakKeyDictionary

_added: WeakKeyDictionary[object, tuple[list[object], set[str]]] = WeakKeyDictionary()
"""For each `atomic` block of a test: the open blocks of its connection, and the outboxes that got a row in it."""


def note_row(connection: Any, table: str) -> None:
    """Note that a connection of Django has added a row, if it is within a `TestCase`."""
    blocks = connection.atomic_blocks
    if of_tests := [block for block in blocks if getattr(block, "_from_testcase", False)]:
        _added.setdefault(of_tests[-1], (blocks, set()))[1].add(table)


def problem_of_test_case(table: str) -> str:
    """Return a message if a `TestCase` that is still running has added a row to an outbox; otherwise an empty text."""
    if not any(block in blocks and table in tables for block, (blocks, tables) in _added.copy().items()):
        return ""
    return (
        f"this test has added rows to outbox {table}, but a relay moves only committed rows. Django's TestCase never"
        " commits: use TransactionTestCase, or pytest's django_db(transaction=True)"
    )
