"""Neither `status()` nor a tool takes a view in the wrong order for a healthy one."""

import gzip
import json
from contextlib import nullcontext
from functools import partial
from pathlib import Path

import anyio
import pytest
from click.testing import CliRunner

from calliope import Journal
from calliope.domain import AtLeastOnce, InMemory, JournalOffsets, ProjectionOrderError, ProjectionState
from calliope.domain.projections.reports import Disorder
from calliope.inspection.followers import followers_of
from replication.commands.lag import show_lag
from tests.unit.domain.projections.conflicts import Listing, NotRebuilt, conflict, journal

__all__ = ["journal"]

SAMPLE = Path(__file__).parents[3] / "data/stored/disorder-report-1.db.gz"
"""A journal whose projection `list` has failed to restore the order."""


async def reported(journal: Journal) -> Disorder:
    [follower] = await followers_of(journal)
    return follower.disorder


@pytest.mark.slow
@pytest.mark.anyio
async def test_a_failed_rebuild_shows_until_one_succeeds(journal: Journal) -> None:
    listing, position = Listing(journal, replays=False), await conflict(journal)
    listing.failing, projection = [4], listing.projection
    async with projection.running():
        with pytest.raises(ProjectionOrderError):
            await projection.wait_for(position, timeout=60)
        status = await projection.status()
        assert (status.state, status.lag) == (ProjectionState.DISORDERED, 0)
        assert "rebuild has failed" in status.disorder
        with anyio.fail_after(60):
            while await reported(journal) is not Disorder.REBUILD_FAILED:  # noqa: ASYNC110 - a report wakes no reader
                await anyio.sleep(0.001)
        await projection.rebuild()
        status = await projection.status()
        assert (status.state, status.disorder) == (ProjectionState.IDLE, "")
    assert await reported(journal) is Disorder.NONE


@pytest.mark.anyio
async def test_a_view_that_awaits_its_rebuild_says_so_without_a_worker(journal: Journal) -> None:
    listing, _ = Listing(journal, replays=False), await conflict(journal)
    await Listing(journal, NotRebuilt(listing.target), replays=False, depends_on_order=False).projection.catch_up()
    status = await listing.projection.status()
    assert (status.state, status.disorder) == (ProjectionState.STOPPED, "the view awaits its rebuild")
    await listing.projection.catch_up()
    assert ((await listing.projection.status()).disorder, await reported(journal)) == ("", Disorder.NONE)


@pytest.mark.anyio
@pytest.mark.parametrize("saves_lineage", [True, False])
async def test_a_disordered_view_without_rebuilds_raises_until_the_order_does_not_matter(
    journal: Journal, saves_lineage: bool
) -> None:
    position = await conflict(journal)
    target = NotRebuilt(InMemory(dict)) if saves_lineage else AtLeastOnce({}, JournalOffsets(journal))
    await Listing(journal, target, replays=False, depends_on_order=False).projection.catch_up()
    if not saves_lineage:  # the report of a worker that has only warned
        await journal.snapshots.save_snapshot("calliope:disorder:list", int(Disorder.NO_REBUILD), sequence_number=1)
    for matters in (True, True, False):
        projection = Listing(journal, target, replays=False, depends_on_order=matters).projection
        for call in (projection.catch_up, partial(projection.wait_for, position, timeout=60)):
            with pytest.raises(ProjectionOrderError, match="depends_on_order=False") if matters else nullcontext():
                await call()
        assert ("cannot be rebuilt" in (await projection.status()).disorder) == matters
        assert await reported(journal) is (Disorder.NO_REBUILD if matters else Disorder.NONE)


@pytest.mark.slow
def test_lag_shows_the_stored_report(tmp_path: Path) -> None:
    path = tmp_path / "journal.db"
    path.write_bytes(gzip.decompress(SAMPLE.read_bytes()))
    assert "wrong order: the rebuild has failed" in CliRunner().invoke(show_lag, [str(path)]).output
    shown = json.loads(CliRunner().invoke(show_lag, [str(path), "--format", "jsonl"]).output)
    assert shown["disorder"].startswith("the rebuild has failed")
