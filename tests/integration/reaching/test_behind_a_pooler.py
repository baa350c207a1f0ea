"""Every part works behind a pooler in transaction mode, and leaves nothing in its sessions."""

import pytest

from tests.helpers.pgbouncer import in_each_session, pgbouncer
from tests.integration.reaching.parts import PARTS
from tests.integration.reaching.places import Place

pytestmark = [pytest.mark.anyio, pytest.mark.slow]

BY_URL = {name: opened for name, opened in PARTS.items() if "engine" not in name}


@pytest.mark.parametrize("opened", BY_URL.values(), ids=BY_URL)
async def test_it_prepares_no_statement(pair, opened, monkeypatch):
    place, texts = Place(pair), [str(number) for number in range(8)]
    with pgbouncer(place.operators_url) as url:
        monkeypatch.setattr(
            place, "url", lambda driver="": url.replace("://", f"{driver and '+'}{driver}://") + "&schema=orders"
        )
        async with opened(place) as part:
            for text in texts:
                await part.write(text)
            assert await part.read() == texts
        assert in_each_session(url, 3, "SELECT name FROM pg_prepared_statements") == [[], [], []]
