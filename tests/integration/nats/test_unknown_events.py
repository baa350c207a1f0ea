"""`UnknownEvent` selects the same events on NATS as on the other stores."""

import pytest

from calliope import Journal
from tests.unit.domain.unknown_events import check_selection

pytestmark = [pytest.mark.anyio, pytest.mark.slow]


async def test_as_a_type_it_selects_the_other_replicated_events_of_the_application(url):
    async with Journal.open(url) as journal:
        await check_selection(journal)
