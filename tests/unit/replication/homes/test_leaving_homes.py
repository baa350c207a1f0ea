"""A follower that starts away from its home reports what its killed run has done, and never another site's work."""

from dataclasses import dataclass
from typing import Annotated

import anyio
import pytest

from calliope.domain import AtLeastOnce, HomeError, JournalOffsets, Projection
from calliope.domain.reacting.moves.claims import Claims
from calliope.domain.reacting.moves.reporting import Reporter
from calliope.domain.reacting.moves.taking_over import take_over
from calliope.inspection import give_up_view, unfinished_views
from calliope.personal import Personal
from tests.unit.replication.homes.box_office import Sold, projection, receptor, run_a_while, sell, settle
from tests.unit.replication.nodes.operation.clusters import in_virtual_time

each_follower = pytest.mark.parametrize("follower", [projection, receptor])


async def _nothing(_reporter) -> None:
    pass


async def work_until_killed(follower, node, *sales: str) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Reporter, "report_at_last", _nothing)
        async with follower.running():
            await anyio.sleep(1)
            for name in sales:
                await sell(node, name)
            await anyio.sleep(1)


@pytest.mark.slow
@each_follower
@pytest.mark.parametrize("restart", ["running", "catch_up"])
@in_virtual_time
async def test_the_restart_with_another_home_reports_for_a_killed_run(cluster, follower, restart):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await work_until_killed(follower(berlin.journal, mails := [], home="berlin"), berlin, "a", "b")
    leaving = follower(berlin.journal, mails, home="lisbon")
    await (leaving.catch_up() if restart == "catch_up" and follower is projection else run_a_while(leaving))
    await settle()
    head = await berlin.journal.head()
    await run_a_while(follower(berlin.journal, mails, home="lisbon"))
    assert await berlin.journal.head() == head  # further starts write nothing
    await sell(lisbon, "open")
    await (moved := follower(lisbon.journal, mails, home="lisbon")).take_over(resume=True)
    await run_a_while(moved)
    assert mails == ["a", "b", "open"]


@pytest.mark.slow
@each_follower
@in_virtual_time
async def test_a_new_home_that_is_still_away_leaves_its_choice_open(cluster, follower):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await sell(berlin, "sale")
    await run_a_while(follower(berlin.journal, mails := [], home="berlin"))
    await settle()
    await (moved := follower(lisbon.journal, mails, home="lisbon")).take_over(resume=False)
    await run_a_while(follower(lisbon.journal, mails, home="berlin"))
    await moved.take_over(resume=True)
    await run_a_while(moved)
    assert mails == ["sale"]


class Offsets(dict):
    async def load_offset(self, name: str) -> int:
        return self.get(name, 0)

    async def save_offset(self, name: str, offset: int) -> None:
        self[name] = offset


class OffsetsWithLineage(Offsets):
    is_gone = False

    async def load_lineage(self, name: str) -> str | None:
        if self.is_gone:
            await anyio.sleep_forever()
        return self.get(f"{name} lineage")

    async def save_lineage(self, name: str, lineage: str) -> None:
        self[f"{name} lineage"] = lineage


def with_offsets(node, home: str, offsets: Offsets, mails: list[str]) -> Projection:
    mailing = Projection("mails", node.journal, AtLeastOnce(mails, offsets), depends_on_order=False, home=home)
    mailing.on(Sold)(lambda record, mails: mails.append(record.stream_id))
    return mailing


@pytest.mark.slow
@pytest.mark.parametrize("store", [Offsets, OffsetsWithLineage])
@in_virtual_time
async def test_an_old_home_does_not_report_the_offset_that_the_new_one_has_saved(cluster, store):
    berlin, lisbon, oslo = await cluster.form(["berlin", "lisbon", "oslo"])
    await with_offsets(berlin, "berlin", offsets := store(), mails := []).catch_up()
    await settle()
    cluster.part(["berlin"], ["lisbon", "oslo"])
    offsets.clear()
    await with_offsets(lisbon, "lisbon", offsets, mails).take_over(resume=True)
    await sell(lisbon, "lisbon")
    await with_offsets(lisbon, "lisbon", offsets, mails).catch_up()
    for name in "abcde":
        await sell(berlin, name)
    await with_offsets(berlin, "lisbon", offsets, mails).catch_up()  # it has not heard of the take-over
    cluster.network.heal()
    await settle()
    offsets.clear()
    await (moved := with_offsets(oslo, "oslo", offsets, mails)).take_over(resume=True)
    await moved.catch_up()
    assert sorted(mails) == [*"abcde", "lisbon"]


@in_virtual_time
async def test_an_offset_store_that_is_gone_only_delays_the_start(cluster, caplog):
    berlin, _ = await cluster.form(["berlin", "lisbon"])
    await with_offsets(berlin, "berlin", offsets := OffsetsWithLineage(), []).catch_up()
    offsets.is_gone = True
    with anyio.fail_after(60):
        await with_offsets(berlin, "lisbon", offsets, []).catch_up()
    assert "has not reported all its progress" in caplog.text


@pytest.mark.parametrize("has_caught_up", [False, True])
@in_virtual_time
async def test_with_on_forgotten_a_run_refuses_to_resume_until_it_has_passed_the_note(cluster, has_caught_up):
    berlin, lisbon = await cluster.form(["berlin", "lisbon"])
    await sell(berlin, "sale")
    await projection(berlin.journal, mails := [], home="berlin").catch_up()
    await settle()
    await take_over(claims := Claims(lisbon.journal, "projection", "mails"), resume=True)  # as the command does
    erasing = projection(lisbon.journal, mails, home="lisbon")
    erasing.on_forgotten(lambda person, mails: None)
    if has_caught_up:
        with pytest.MonkeyPatch.context() as patch:  # a kill before the next report leaves the note
            patch.setattr(Reporter, "report", _nothing)
            await projection(lisbon.journal, mails, home="lisbon").catch_up()
    else:
        with pytest.raises(HomeError, match=r"was told to resume.*--no-resume"):
            await erasing.catch_up()
        assert mails == ["sale"]
        await take_over(claims, resume=False)
    await erasing.catch_up()
    assert mails == ["sale"] * (1 if has_caught_up else 2)


@dataclass
class Joined:
    person: str
    phone: Annotated[str | None, Personal("person")]


@pytest.mark.slow
@in_virtual_time
async def test_erasures_wait_for_the_target_at_the_old_home_until_it_is_given_up(cluster):
    def index(node) -> Projection:
        target = AtLeastOnce({}, JournalOffsets(node.journal))
        phones = Projection("phones", node.journal, target, home=node.replica_id)
        phones.on(Joined)(lambda record, rows: None)
        phones.on_forgotten(lambda person, rows: None)
        return phones

    berlin, lisbon = await cluster.form(["berlin", "lisbon"], keys=True)
    stream = berlin.journal.replicated_event_stream("club", Joined, replica_id="berlin", follows="journal")
    await stream.persist(Joined("ada", "+1"))
    await run_a_while(index(berlin))
    await (moved := index(lisbon)).take_over(resume=False)
    async with moved.running():
        await lisbon.journal.forget("ada")
        await settle()
    assert [each.name for each in await unfinished_views(berlin.journal)] == ["phones"]
    await give_up_view(berlin.journal, "phones")
    assert [await unfinished_views(node.journal) for node in (berlin, lisbon)] == [[], []]
