"""Commands show, export and import an event whose dict has keys that JSON lacks."""

import json
from dataclasses import dataclass, make_dataclass
from pathlib import Path
from typing import Any

import anyio
import pytest

from calliope import Journal
from tests.integration.commands.invitations import calliope


@dataclass(frozen=True)
class Shelf:
    aisle: int


@pytest.mark.parametrize(("key", "shown"), [(Shelf(1), {"aisle": 1}), ((3, 14), [3, 14]), (True, True)], ids=str)
def test_the_event_is_shown_and_imported_once(tmp_path: Path, key: Any, shown: Any) -> None:
    counted = make_dataclass("Counted", [("counts", dict[type(key), int])])

    async def write() -> None:
        async with Journal.open(tmp_path / "stock.db") as journal:
            await journal.event_stream("stock", counted).persist(counted({key: 30}))

    anyio.run(write)
    file, copy = tmp_path / "stock.msgpack", tmp_path / "copy.db"
    assert calliope("export", tmp_path / "stock.db", "--format", "msgpack", "--output", file).exit_code == 0
    assert [calliope("import", file, "--into", copy).exit_code for _ in range(2)] == [0, 0]
    [line] = calliope("events", copy, "stock", "--format", "jsonl").stdout.splitlines()
    assert json.loads(line)["data"] == {"counts": {"entries": [[shown, 30]]}}
