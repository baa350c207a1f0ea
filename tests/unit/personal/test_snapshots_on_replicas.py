"""The snapshots of replicated aggregates travel encrypted, and keep no forgotten person on any replica."""

from base64 import b64decode
from types import SimpleNamespace

import pytest

from calliope import Journal
from calliope.domain import Repository, UnsavedSnapshotWarning, all_stand
from calliope.domain.aggregates.resuming import SharedSnapshots
from calliope.errors import KeyStoreError
from calliope.retention.snapshots.states import keys_of, state_in
from calliope.streams.saved_state import OutdatedStateError
from calliope.streams.snapshots import UnreadableSnapshotWarning
from tests.data.stored.write_shared_snapshots import EMAILS, emails_of
from tests.unit.calliope.replicas import send
from tests.unit.personal.people import ADA, GRACE, Registered
from tests.unit.personal.replicas import agree, has_forgotten
from tests.unit.retention.snapshots import snapshots_in

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def register(node, *emails: str) -> None:
    for email in emails:
        await emails_of(node).execute("people", Registered(email.partition(".")[0], email))


async def readable_states(node) -> list[tuple[str, ...]]:
    states = []
    for snapshot in await snapshots_in(node.journal, "people"):
        assert ADA.encode() not in b64decode(snapshot.state.content)
        try:
            states.append(await state_in(snapshot.state, tuple[str, ...], 1, node.journal.keyring))
        except OutdatedStateError:
            continue
    return states


@pytest.mark.slow
async def test_forgetting_destroys_the_snapshots_everywhere_and_the_next_command_saves_a_new_one(cluster):
    async with cluster.node("a", archive=cluster.file("a", "archive")) as a:
        await register(a, ADA, GRACE, *"cdefgh")  # the later snapshots know of Ada only through the earlier ones
        await agree(a)
        await a.journal.archive(prefix="people")
        async with cluster.node("b", "a") as b:
            await agree(b, a)
            assert (await emails_of(b).load("people")).state == (ADA, GRACE, *"cdefgh")
            assert [len(state) for state in await readable_states(b)] == [6, 4, 2]
            await b.journal.forget("ada")
            await has_forgotten(a)
            for node in (a, b):
                assert await readable_states(node) == []
                assert (await emails_of(node).load("people")).state == ("", GRACE, *"cdefgh")
            await register(a, "i")
            await agree(a, b)
            assert await readable_states(b) == [("", GRACE, *"cdefg")]


@pytest.mark.slow
async def test_a_state_is_not_saved_if_a_person_is_forgotten_while_it_is_computed(cluster, monkeypatch):
    save = SharedSnapshots.save

    async def after_forgetting(*arguments):
        async with cluster.journal("a") as other_process:
            await other_process.forget("ada")
        return await save(*arguments)

    monkeypatch.setattr(SharedSnapshots, "save", after_forgetting)
    monkeypatch.setattr("calliope.personal.key_cache.CHECK_SECONDS", 3_600)  # this process does not notice by itself
    async with cluster.journal("a") as journal:
        await register(SimpleNamespace(journal=journal, replica_id="a"), ADA, GRACE, "c", "d")
        assert await snapshots_in(journal, "people") == []


@pytest.mark.slow
async def test_loading_takes_the_keys_that_arrived_with_a_snapshot(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b:
            await agree(b, a)
        await register(a, ADA, GRACE, "c", "d")
        async with cluster.journal("b") as journal:
            await send(a.journal, journal)
            loaded = await emails_of(SimpleNamespace(journal=journal, replica_id="b")).load("people")
            assert loaded.state == (ADA, GRACE, "c", "d")


@pytest.mark.slow
async def test_a_snapshot_that_an_offline_replica_saved_after_the_forgetting_is_destroyed_too(cluster):
    async with cluster.node("a") as a:
        async with cluster.node("b", "a") as b:
            await register(a, ADA, GRACE, "c")
            await agree(a, b)
        await a.journal.forget("ada")
    async with cluster.node("b") as b:
        await register(b, "d")
        assert await readable_states(b) == [(ADA, GRACE)]
        async with cluster.node("a", "b") as a:
            await has_forgotten(b)
            await agree(a, b)
            assert await readable_states(a) == await readable_states(b) == []


@pytest.mark.slow
async def test_a_state_of_too_many_people_is_not_saved(cluster, monkeypatch):
    monkeypatch.setattr("calliope.retention.snapshots.states.KEYS_MAX", 3)
    async with cluster.node("a") as a:
        await register(a, *"abc")
        with pytest.warns(UnsavedSnapshotWarning, match="4 keys of personal data"):
            await register(a, "d")
        assert await snapshots_in(a.journal, "people") == []


@pytest.mark.slow
async def test_errors_show_no_personal_data_and_a_journal_without_keys_reads_none(cluster):
    async with cluster.node("a") as a:
        await register(a, ADA, GRACE, "c", "d")
        [snapshot] = await snapshots_in(a.journal, "people")
        assert len(keys_of(snapshot.state)) == 4
        numbers = Repository(
            a.journal,
            EMAILS,
            Registered,
            replica_id="a",
            conflict_policy=all_stand,
            state_type=list[int],
            snapshot_every=2,
        )
        with pytest.warns((UnreadableSnapshotWarning, UnsavedSnapshotWarning)) as warned:
            await numbers.execute("people", Registered("e", "e"))
        assert {each.category for each in warned} == {UnreadableSnapshotWarning, UnsavedSnapshotWarning}
        assert not [each for each in warned if "ada" in str(each.message)]
    async with Journal.open(cluster.file("a", "journal")) as journal:
        emails = Repository(
            journal, EMAILS, Registered, replica_id="a", conflict_policy=all_stand, state_type=tuple[str, ...]
        )
        with pytest.warns(UnreadableSnapshotWarning, match="encrypted"), pytest.raises(KeyStoreError):
            await emails.load("people")
