"""A rule that archives can take events away from a rule that deletes. `Retention` warns when that is certain."""

from dataclasses import dataclass
from datetime import timedelta

import pytest

from calliope import Journal
from calliope.domain import Retention, RetentionRule

pytestmark = pytest.mark.anyio

DAY = 86_400_000_000

WHOLE = {"whole_streams": True}


@dataclass
class Visited:
    number: int


@pytest.mark.parametrize(
    ("archiving", "deleting", "left", "warnings"),
    [
        ({}, WHOLE, 0, 0),
        ({}, {}, 3, 1),
        (WHOLE, {}, 3, 1),
        (WHOLE, WHOLE, 3, 1),
        ({"prefix": "visit-"}, {}, 3, 1),
        ({}, {"prefix": "visit-"}, 3, 1),
        ({"tags": "old"}, {"tags": ["old"]}, 3, 1),
        ({"prefix": "order-"}, {}, 1, 0),
        ({"tags": "other"}, {}, 1, 0),
        ({"needs_snapshot": True}, {"prefix": "visit-"}, 1, 0),
        ({"older_than": timedelta(days=500)}, {}, 1, 0),
    ],
)
async def test_archived_events_are_deleted_or_there_is_one_warning(archiving, deleting, left, warnings, caplog):
    now = 20_000 * DAY
    async with Journal.open("memory://", archive="memory://", clock=lambda: now) as journal:
        for number in range(3):
            await journal.event_stream("visit-1", Visited).persist(Visited(number), tags=["old"])
        retention = Retention(
            journal,
            RetentionRule("archive", **{"older_than": timedelta(days=30), **archiving}),
            RetentionRule("delete", older_than=timedelta(days=365), **deleting),
        )
        for _ in range(3):
            now += 200 * DAY
            await retention.apply()
        assert len(await journal.records(types=Visited, skip_removed=True).run_collect()) == left
    assert caplog.text.count("will not delete") == warnings
