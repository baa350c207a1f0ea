"""Archives get personal data only in encrypted form, so `forget` reaches them too."""

from dataclasses import dataclass
from typing import Annotated

import pytest

from calliope import Journal
from calliope.personal import Personal

pytestmark = pytest.mark.anyio


@dataclass
class Subscribed:
    reader_id: str
    email: Annotated[str, Personal("reader_id")]


@pytest.mark.slow
async def test_a_forgotten_value_is_in_no_file_of_a_journal_or_its_archive(tmp_path):
    async with Journal.open(tmp_path / "news.db", keys=tmp_path / "keys.db", archive=tmp_path / "old.db") as journal:
        readers = journal.event_stream("readers", Subscribed)
        for name in ("ada", "bob", "cy"):
            await readers.persist(Subscribed(f"reader-{name}", f"{name}@example.org"))
        assert (await journal.archive(prefix="readers")).events == 2
        await journal.forget("reader-ada")
        assert [event.email async for event in readers.query()] == ["", "bob@example.org", "cy@example.org"]
    contents = {path.name: path.read_bytes() for path in tmp_path.iterdir()}
    assert b"reader-ada" in contents["old.db"]  # so the search can find what is not encrypted
    assert [name for name, content in contents.items() if b"ada@example.org" in content] == []
