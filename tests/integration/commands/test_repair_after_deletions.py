"""`calliope repair` brings no deleted event back, and tells of the deletions that it cannot carry."""

from pathlib import Path

import pytest

from calliope.errors import EventsRemovedError
from replication import Settings
from tests.helpers.waiting import until
from tests.integration.commands.repairs import PATIENCE_SECONDS, WRITE, calliope, compact, saved, server, till
from tests.unit.replication.deleting.sites import Noted, delete, note, texts_of

pytestmark = [pytest.mark.slow, pytest.mark.anyio, pytest.mark.event_loops("asyncio")]

DELETING = Settings(allow_deletions=True, keep_deleted_seconds=0.1, gossip_interval_seconds=0.05)


@pytest.fixture(autouse=True)
async def _with_a_common_note(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("till").mkdir()  # noqa: ASYNC240 - once
    async with server(settings=DELETING) as hub, till(peers=[hub.address], settings=DELETING) as node:
        await note(node, "notes", "common")
        await node.wait_until_held(2, PATIENCE_SECONDS)


async def remove_the_till() -> None:
    async with server(settings=DELETING) as hub:
        await hub.remove("till")


@pytest.mark.parametrize("is_compacted", [False, True])
async def test_what_the_losing_side_has_deleted_is_not_written_and_the_deletion_is_listed(is_compacted):
    async with till(offline=True, settings=DELETING) as node:
        await note(node, "notes", "secret")
        await note(node, "sales", "tea")
        await delete(node, "notes")
    if is_compacted:
        await compact("till/journal.db")
    await remove_the_till()
    assert (await calliope(f"repair {WRITE}")).exit_code == 1
    assert saved("deletions")[""]["outcome"] == "left out"
    async with server(settings=DELETING) as hub:
        assert (await texts_of(hub, "notes"), await texts_of(hub, "sales")) == (["common"], ["tea"])


async def test_a_lost_event_of_a_stream_that_the_kept_side_has_deleted_is_no_new_beginning():
    async def is_thinned() -> bool:
        return bool(hub.journal.store.floor)

    async with till(offline=True, settings=DELETING) as node:
        await note(node, "notes", "late")
    await remove_the_till()
    async with server(settings=DELETING) as hub:
        await delete(hub, "notes")
        await until(is_thinned)
    assert (await calliope(f"repair {WRITE}")).exit_code == 0
    assert [each["content"] for each in saved("log").values() if "forked" in str(each)] == []
    async with server(settings=DELETING) as hub:
        assert await texts_of(hub, "notes") == ["late"]
        with pytest.raises(EventsRemovedError):
            await hub.journal.replicated_event_stream("notes", Noted).query().run_collect()
