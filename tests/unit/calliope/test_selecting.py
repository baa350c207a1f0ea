"""Records of all streams that match a selection: found with indexes if there are any, and never skipped."""

from pathlib import Path
from random import Random

import pytest

from calliope import Journal, UntypedEvent
from calliope.stores.sqlite.search import blocks, seeking

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

SELECTIONS = [
    {"prefix": "rare-"},
    {"prefix": "rare-1"},
    {"prefix": "often"},
    {"prefix": "never"},
    {"tags": "rare"},
    {"tags": {"rare", "even"}},
    {"tags": {"rare", "never"}},
    {"types": "Rare"},
    {"types": "Never"},
    {"types": "Rare", "prefix": "rare-", "tags": "rare"},
]


@pytest.mark.slow
@pytest.mark.parametrize("streams_max", [1, 64])
async def test_every_record_that_matches_is_found_however_few_there_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, streams_max: int
):
    monkeypatch.setattr(blocks, "BLOCK_POSITIONS", 7)
    monkeypatch.setattr(seeking, "FEW_ROWS", 0)
    monkeypatch.setattr(seeking, "LISTED_ROWS_MAX", 0)
    monkeypatch.setattr(seeking, "STREAMS_MAX", streams_max)
    chance = Random(3)
    async with Journal.open(tmp_path / "j.db") as journal:
        for _ in range(250):
            rare = chance.random() < 0.03
            stream = journal.event_stream(f"{'rare' if rare else 'often'}-{chance.randrange(3)}", UntypedEvent)
            tags = {"rare"} if rare else set[str]()
            tags |= {"even"} if chance.random() < 0.5 else set()
            events = [UntypedEvent("Rare" if rare else "Often", 1)] * chance.choice((1, 1, 3, 300 if rare else 2))
            await stream.persist(events, tags=tags)
        everything = await journal.records(event_type=UntypedEvent).run_collect()
        assert len(everything) > 300
        for selection in SELECTIONS:
            tags = {selection["tags"]} if isinstance(selection.get("tags"), str) else selection.get("tags", set())
            expected = [
                record.position
                for record in everything
                if record.stream_id.startswith(selection.get("prefix", ""))
                and tags <= set(record.tags)
                and selection.get("types", record.type) == record.type
            ]
            for after in (0, 100, everything[-1].position):
                found = journal.records(after, event_type=UntypedEvent, **selection)
                positions = [record.position for record in await found.run_collect()]
                assert positions == [position for position in expected if position > after], selection
