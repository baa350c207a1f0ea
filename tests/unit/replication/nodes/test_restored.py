"""A replica that was restored from a backup starts a new log, however old the backup is. Others keep their log."""

import shutil
from itertools import permutations
from pathlib import Path

import pytest

from calliope import Journal, StorageError
from calliope.stores.replica import memory_marks
from crdts import PNCounter
from replication import Node
from replication.transports.memory import MemoryNetwork
from tests.helpers.ended_logs import at_any_age as at_any_age
from tests.helpers.marks import lose_all_marks, reboot
from tests.helpers.other_program import other_program
from tests.unit.replication.nodes.restoring import Noted, copied, walk_on

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def walk(watch: Path, steps: int) -> str:
    """Count steps on a replica without peers; return the log that it wrote."""
    async with Node.open(watch, replica_id="watch") as node:
        return await walk_on(node, steps)


async def steps_after_meeting(watch: Path, home: Path) -> list[int]:
    """Return the values at both replicas after each holds everything of the other."""
    async with MemoryNetwork() as network:
        transports = [network.transport(name, address=name) for name in ("home", "watch")]
        async with (
            Node.open(home, replica_id="home", transport=transports[0]) as there,
            Node.open(watch, replica_id="watch", transport=transports[1], peers=["home"]) as here,
        ):
            return [(await node.replicator.get("steps", PNCounter, replicas=2)).value for node in (there, here)]


@pytest.mark.slow
async def test_a_replica_without_peers_keeps_its_log_over_restarts(tmp_path):
    assert len({await walk(tmp_path / "watch.db", 1) for _ in range(5)}) == 1


@pytest.mark.slow
async def test_a_replica_that_has_met_another_one_keeps_its_log_over_offline_restarts(tmp_path):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    await steps_after_meeting(watch, home)
    assert len({await walk(watch, 1) for _ in range(5)}) == 1
    assert await steps_after_meeting(watch, home) == [6, 6]


@pytest.mark.slow
async def test_without_shared_memory_each_offline_restart_begins_a_log(tmp_path, monkeypatch):
    lose_all_marks(monkeypatch)
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    await steps_after_meeting(watch, home)
    assert len({await walk(watch, 1) for _ in range(5)}) == 5
    assert await steps_after_meeting(watch, home) == [6, 6]


@pytest.mark.parametrize("ends", [(), ("-node",)], ids=["journal", "all-files"])
@pytest.mark.slow
async def test_a_backup_from_after_the_first_contact_loses_no_write(tmp_path, ends):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    await steps_after_meeting(watch, home)
    await walk(watch, 10)
    copied(tmp_path, "watch", "backup", *ends)
    await walk(watch, 100)
    assert await steps_after_meeting(watch, home) == [111, 111]
    copied(tmp_path, "backup", "watch", *ends)
    await walk(watch, 1000)
    assert await steps_after_meeting(watch, home) == [1111, 1111]


@pytest.mark.slow
@pytest.mark.parametrize("ends", [(), ("-node",)], ids=["journal", "all-files"])
async def test_a_backup_from_before_the_first_contact_loses_no_write(tmp_path, ends):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    copied(tmp_path, "watch", "backup", *ends)
    await walk(watch, 10)
    assert await steps_after_meeting(watch, home) == [11, 11]
    copied(tmp_path, "backup", "watch", *ends)
    await walk(watch, 100)
    assert await steps_after_meeting(watch, home) == [111, 111]


@pytest.mark.slow
async def test_two_copies_of_a_journal_under_one_name_both_count(tmp_path):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    copied(tmp_path, "watch", "clone", "-node")
    await walk(watch, 10)
    await walk(tmp_path / "clone.db", 100)
    await steps_after_meeting(watch, home)
    assert await steps_after_meeting(tmp_path / "clone.db", home) == [111, 111]


@pytest.mark.slow
async def test_a_backup_of_an_open_journal_from_before_a_peer_was_added_loses_no_write(tmp_path):
    watch, home, backup = tmp_path / "watch.db", tmp_path / "home.db", tmp_path / "backup.db"
    async with (
        Node.open(home, replica_id="home", listen="127.0.0.1:0") as there,
        Node.open(watch, replica_id="watch") as node,
    ):
        await walk_on(node, 1)
        with other_program(watch) as connection:
            connection.execute(f"VACUUM INTO '{backup}'")
        await walk_on(node, 10)
        node.add_peer(there.address)
        await node.wait_until_held(2, timeout=60)
    (tmp_path / "watch.db-mark").unlink()
    shutil.copy(backup, watch)
    await walk(watch, 100)
    assert await steps_after_meeting(watch, home) == [111, 111]


@pytest.mark.slow
async def test_a_node_that_is_alone_begins_a_log_after_a_reboot(tmp_path):
    first = await walk(tmp_path / "watch.db", 1)
    reboot()
    assert await walk(tmp_path / "watch.db", 1) != first


@pytest.mark.parametrize("order", list(permutations(["one", "two", "three"])), ids="-".join)
@pytest.mark.slow
async def test_backups_of_unsent_entries_can_be_restored_in_any_order(tmp_path, order):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    for backup in sorted(order):
        await walk(watch, 1)
        copied(tmp_path, "watch", backup)
    for backup in order:
        copied(tmp_path, backup, "watch")
        await walk(watch, 10)
        values = await steps_after_meeting(watch, home)
    assert values == [33, 33]


@pytest.mark.slow
@pytest.mark.parametrize("order", [("watch", "copy"), ("copy", "watch")], ids="-".join)
async def test_only_the_original_continues_the_log_while_a_copy_runs_too(tmp_path, order):
    first = await walk(tmp_path / "watch.db", 1)
    copied(tmp_path, "watch", "copy", "-node")
    one, other = [Node.open(tmp_path / f"{name}.db", replica_id="watch") for name in order]
    async with one, other:
        logs = dict(zip(order, [await walk_on(one, 1), await walk_on(other, 1)], strict=True))
    assert logs["watch"] == first != logs["copy"]


@pytest.mark.slow
async def test_an_entry_is_not_committed_while_the_earlier_mark_still_counts(tmp_path, monkeypatch):
    def refuse(mark):
        raise PermissionError("Permission denied")

    async with Node.open(tmp_path / "watch.db", replica_id="watch") as node:
        with monkeypatch.context() as broken:
            broken.setattr(memory_marks, "take", refuse)
            with pytest.raises(StorageError, match="Permission denied"):
                await walk_on(node, 1)
        assert not node.journal.store.vector
        first = await walk_on(node, 1)
    assert await walk(tmp_path / "watch.db", 1) == first


async def note(journal: Journal, text: str) -> None:
    await journal.replicated_event_stream("notes", Noted, replica_id="watch", follows="observed").persist(Noted(text))


async def note_as_guest(path: Path, text: str) -> dict[str, int]:
    """Write an event without a node; return the journal's vector."""
    async with Journal.open(path) as journal:
        await note(journal, text)
        return journal.store.vector.to_dict()


@pytest.mark.slow
async def test_other_processes_share_one_log_of_their_own_if_they_run_in_turn(tmp_path):
    watch = tmp_path / "watch.db"
    first = await walk(watch, 1)
    for text in "abc":
        vector = await note_as_guest(watch, text)
    assert (vector.pop(first), [*vector.values()]) == (1, [3])
    assert await walk(watch, 1) == first


@pytest.mark.slow
async def test_other_processes_that_run_together_have_a_log_each_and_observe_their_earlier_events(tmp_path):
    watch = tmp_path / "watch.db"
    async with Node.open(watch, replica_id="watch") as node:
        for _ in range(3):
            async with Journal.open(watch) as one, Journal.open(watch) as other:
                for journal in (other, node.journal, one):
                    stream = journal.replicated_event_stream("notes", Noted, replica_id="watch", follows="observed")
                    assert not (await stream.persist(Noted("a"))).concurrent_update_detected
                vector = one.store.vector
    assert [number for _, number in vector.items()] == [3, 3, 3]


@pytest.mark.slow
async def test_a_process_that_writes_to_a_restored_journal_before_its_node_starts_loses_no_event(tmp_path):
    watch, home = tmp_path / "watch.db", tmp_path / "home.db"
    await walk(watch, 1)
    await note_as_guest(watch, "a")
    copied(tmp_path, "watch", "backup")
    await note_as_guest(watch, "b")
    await steps_after_meeting(watch, home)
    copied(tmp_path, "backup", "watch")
    await note_as_guest(watch, "c")
    await steps_after_meeting(watch, home)
    for path in (watch, home):
        async with Journal.open(path) as journal:
            events = await journal.replicated_event_stream("notes", Noted, replica_id="reader").query().run_collect()
        assert sorted(event.text for event in events) == ["a", "b", "c"]


@pytest.mark.slow
async def test_an_empty_journal_under_an_old_replica_id_repeats_no_version_and_no_event_id(tmp_path):
    home = tmp_path / "home.db"
    for name in ("lost", "new"):
        async with Node.open(tmp_path / f"{name}.db", replica_id="watch") as node:
            await note(node.journal, name)
        await steps_after_meeting(tmp_path / f"{name}.db", home)
    for path in (tmp_path / "new.db", home):
        async with Journal.open(path) as journal:
            one, other = await journal.records(event_type=Noted).run_collect()
        assert one.id != other.id
        assert not one.version.descends(other.version)
        assert not other.version.descends(one.version)
