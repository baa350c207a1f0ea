"""Only a few modules send events to a store. Any other would bypass the rules of `calliope/streams/write_path.py`."""

import ast

import pytest

from calliope.stores.store import Store
from tests.architecture.imports import MODULES

MAY_APPEND = {
    "calliope.streams.write_path": "all plain events of a program",
    "calliope.streams.conditional.writing": "the commits of `WritePath` that need the journal's lock",
    "calliope.streams.replicated_stream": "all replicated events of a program",
    "replication.keys.writes.committing": "operations of keys, and the events that a replicated stream has prepared",
    "replication.commands.repair.lost_events": "replicated events that another journal has stored already",
    "calliope.copying.renumbered": "stored events, on their way into a copy",
    "calliope.copying.requests": "stored events, on their way into a copy",
    "calliope.retention.parts": "stored events, on their way into an archive",
    "calliope.retention.archive": "the steps of an archive",
    "calliope.retention.index": "the index of an archive",
    "calliope.retention.ledger": "the record of removals",
    "calliope.retention.replicated.segments": "archived log entries",
    "calliope.web.documents.journal_shelf": "Yjs updates, which have a type of the library and no ids",
}

STORES = ("calliope.stores.", "calliope.testing.", "replication.testing.")
"""These packages implement stores, or test them."""

METHODS = {name for name in dir(Store) if name.startswith("append_")}


def appends_to_a_store(source: str) -> bool:
    """Lists have `append` too. But a program does not await theirs, and does not call them a store."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(attr=name) if name in METHODS:
                return True
            case ast.Attribute(attr="append", value=owner) if ast.unparse(owner).endswith("store"):
                return True
            case ast.Await(value=ast.Call(func=ast.Attribute(attr="append"))):
                return True
    return False


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ("journal.store.append(request)", True),
        ("partial(self._store.append, request)", True),
        ("await target.append(request)", True),
        ("target.append_jointly(request)", True),
        ("requests.append(request)", False),
    ],
)
def test_a_call_is_found(source, is_found):
    assert appends_to_a_store(source) == is_found


def test_only_the_named_modules_append_to_a_store():
    sources = {name: file.read_text() for name, file in MODULES.items() if not name.startswith(STORES)}
    found = {name for name, source in sources.items() if ".append" in source and appends_to_a_store(source)}
    assert found == MAY_APPEND.keys(), "send a program's plain events through `WritePath`"
