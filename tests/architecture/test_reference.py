"""The reference lists names in the order of their use. It leaves out only some inner names."""

import re
from collections import defaultdict
from importlib import import_module
from pkgutil import resolve_name

import pytest

import calliope.flow
from tests.architecture.imports import MODULES, ROOT
from tests.architecture.public_names import public_names

TARGET = "lineage offset transaction"
LEFT_OUT = {
    "calliope": " ".join(["event", *calliope.flow.__all__]),  # shown from their own modules
    "calliope.Journal": "before_closing reader",
    "calliope.EventStream": "prepared",
    "calliope.synchronous": "CHUNK P",
    "calliope.domain": "specification",  # as `event`
    "calliope.domain.Repository": "has_written",
    "calliope.domain.InMemory": f"{TARGET} rebuilding switch",
    "calliope.domain.AtLeastOnce": f"{TARGET} batch for_another_run has_missed_replay note_missed_replay queued",
    "calliope.domain.SqlView": f"{TARGET} rebuilding switch",
    "replication.transports.memory.MemoryNetwork": "connected forget leave lets_through listen",
    "replication.transports.websocket.WebSocketTransport": "aclose connect refusals replace_credentials start",
    "replication.http_api.Tokens": "admit find freeze has is_empty watched",
}


def listed() -> dict[str, set[str]]:
    """Return the members that the pages list for each module and class. `test_site.py` checks the page on CRDTs."""
    found = defaultdict[str, set[str]](set)
    for pages in ("calliope", "calliope/*", "domain", "domain/*", "flow", "replication", "replication/*"):
        text = "".join(page.read_text() for page in (ROOT / "docs" / "reference").glob(f"{pages}.md"))
        for path, members in re.findall(r"^::: (\S+)\n(?:    .*\n)*? +members: \[([^]]*)\]", text, re.MULTILINE):
            assert "on" not in re.split(r",\s+", members), "YAML reads it as True: quote it"
            found[path] |= set(re.findall(r"\w+", members))
            if path not in MODULES:
                module, _, name = path.rpartition(".")
                found[module].add(name)
    return found


LISTED = listed()


@pytest.mark.parametrize("path", LISTED)
def test_the_reference_lists_what_exists_and_forgets_nothing(path: str) -> None:
    if path in MODULES:
        existing = set(public_names(import_module(path)))
        needed = existing if MODULES[path].name == "__init__.py" else set()
    else:
        existing = set(dir(resolve_name(path)))
        needed = {name for name in vars(resolve_name(path)) if not name.startswith("_")}
    assert LISTED[path] - existing == set()
    assert needed - LISTED[path] - set(LEFT_OUT.get(path, "").split()) == set()
