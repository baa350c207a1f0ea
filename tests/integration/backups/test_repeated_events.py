"""A restored journal can get a reader's last event again, at its old position and after other events."""

import pytest

from calliope import Journal
from calliope.copying import back_up, restore
from calliope.domain import InMemory
from tests.integration.backups.restores import items_in, shared
from tests.integration.backups.shop import Bought, buy

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("kind", ["plain", "replicated", "deleted"])
async def test_a_view_is_rebuilt_once_although_its_last_event_came_again(tmp_path, caplog, kind):
    view = InMemory[list[str]](list)
    async with Journal.open(tmp_path / "lost.db"):
        await back_up(tmp_path / "lost.db", tmp_path / "backup")
    await restore(tmp_path / "backup", tmp_path / "milk.db")
    for item in ("lost", "milk"):
        async with Journal.open(tmp_path / f"{item}.db", clock=lambda: 1) as journal:
            await buy(journal, item)
            await (shared(journal).persist(Bought("tea")) if kind == "replicated" else buy(journal, "tea"))
            if (kind, item) == ("deleted", "milk"):
                await journal.delete_stream("order-tea")
            for _ in range(2):
                assert (await items_in(view, journal))[0] == item
    assert ["it is rebuilt" in each for each in caplog.messages] == [True]
