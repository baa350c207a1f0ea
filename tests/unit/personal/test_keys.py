"""The key store: one key for each person, the same in all processes, and gone when it is destroyed."""

import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import anyio
import pytest
from anyio.to_thread import run_sync

from calliope import Journal
from calliope.errors import KeyStoreError
from calliope.personal import Key, KeyFile
from calliope.personal.key_cache import CHECK_SECONDS
from calliope.personal.keyring import FORGOTTEN, Keyring, UnknownKeyError
from tests.unit.personal.people import ADA, Happened, Registered, opened

ROOT = Path(__file__).parents[3]


def keyring(path: Path, now=lambda: 0.0) -> Keyring:
    ring = Keyring(lambda: KeyFile(path), is_owner=True, now=now)
    ring.open()
    return ring


def test_processes_that_meet_a_person_at_once_use_one_key(tmp_path):
    def keys_of_all(_: int) -> dict:
        with KeyFile(tmp_path / "keys.db") as keys:
            return dict(keys.keys_of([str(number) for number in range(50)]))

    with ThreadPoolExecutor(4) as threads:
        first, *others = threads.map(keys_of_all, range(8))
    assert len(first) == 50
    assert all(other == first for other in others)


@pytest.mark.slow
def test_a_destroyed_key_leaves_no_byte_in_any_file(tmp_path):
    with KeyFile(tmp_path / "keys.db") as keys:
        names = [f"customer-{number}-{'x' * (number % 90)}" for number in range(2_000)]
        random.Random(1).shuffle(names)
        made = dict[str, Key]()
        for start in range(0, 2_000, 100):
            made |= keys.keys_of(names[start : start + 100])
        gone = names[::3]
        for start in range(0, len(gone), 50):
            keys.destroy([made[name].id for name in gone[start : start + 50]])
        content = b"".join(path.read_bytes() for path in tmp_path.iterdir())
        assert [name for name in gone if made[name].secret in content] == []
        assert [name for name in gone if name.encode() in content] == []
        assert keys.find([made[name].id for name in names]) == {
            made[name].id: None if name in set(gone) else made[name].secret for name in names
        }
    assert (tmp_path / "keys.db").stat().st_mode & 0o077 == 0


@pytest.mark.slow
def test_keys_that_a_killed_process_destroyed_are_erased_when_the_file_is_opened(tmp_path, monkeypatch):
    with KeyFile(tmp_path / "keys.db") as keys:
        names = [f"customer-{number}" for number in range(2_000)]
        made = keys.keys_of(names)
        monkeypatch.setattr(KeyFile, "_write_again", lambda keys: None)  # the process is killed before
        keys.destroy([made[name].id for name in names[::2]])
        monkeypatch.undo()
    KeyFile(tmp_path / "keys.db").close()
    content = b"".join(path.read_bytes() for path in tmp_path.iterdir())
    assert [name for name in names[::2] if made[name].secret in content] == []


def test_another_process_stops_using_a_destroyed_key_within_the_stated_time(tmp_path):
    seconds = [0.0]
    here, there = keyring(tmp_path / "keys.db"), keyring(tmp_path / "keys.db", lambda: seconds[0])
    box = there.encrypted(b"secret", ["ada"])
    assert there.decrypted(box) == b"secret"
    with KeyFile(tmp_path / "keys.db") as keys:
        keys.destroy(keys.ids_of(["ada"]))
    seconds[0] = CHECK_SECONDS
    assert there.decrypted(box) is FORGOTTEN
    assert there.decrypted(there.encrypted(b"new", ["ada"])) == b"new"
    here.close()
    there.close()


def test_a_box_that_was_changed_is_not_opened(tmp_path):
    ring = keyring(tmp_path / "keys.db")
    box = ring.encrypted(b"secret", ["ada", "grace"])
    for place in range(len(box)):
        changed = bytearray(box)
        changed[place] ^= 1
        with pytest.raises((ValueError, UnknownKeyError)):
            ring.decrypted(bytes(changed))
    for length in range(len(box)):
        with pytest.raises((ValueError, UnknownKeyError)):
            ring.decrypted(box[:length])
    ring.close()
    with pytest.raises(KeyStoreError, match="closed"):
        ring.decrypted(box)


class StopsBeforeDestroying(KeyFile):
    """Stands for a process that is killed between the two steps of `forget`."""

    def destroy(self, key_ids) -> None:
        raise KeyboardInterrupt


@pytest.mark.slow
@pytest.mark.anyio
async def test_forgetting_is_completed_by_the_next_start(tmp_path):
    with StopsBeforeDestroying(tmp_path / "keys.db") as keys:
        async with Journal.open(tmp_path / "shop.db", keys=keys) as journal:
            await journal.event_stream("people", Happened).persist(Registered("ada", ADA))
            with pytest.raises(KeyboardInterrupt):
                await journal.forget("ada")
            assert keys.ids_of(["ada"])
    async with opened(tmp_path) as journal:
        assert await journal.event_stream("people", Happened).query().run_collect() == [Registered("ada", "")]
    with KeyFile(tmp_path / "keys.db") as keys:
        assert not keys.ids_of(["ada"])


@pytest.mark.slow
@pytest.mark.anyio
async def test_tasks_that_heed_the_forgotten_at_once_miss_nobody(tmp_path):
    async with opened(tmp_path) as journal, opened(tmp_path) as other:
        people = journal.event_stream("people", Happened)
        for number in range(3):
            await people.persist(Registered(str(number), ADA))
            await other.forget(str(number))
            async with anyio.create_task_group() as tasks:
                for _ in range(5):
                    tasks.start_soon(journal.forgotten_count)
            assert await journal.forgotten_count() == number + 1
            assert (await people.query().run_collect())[-1] == Registered(str(number), "")


FORGETS = """
import anyio, sys
from pathlib import Path
from tests.unit.personal.people import Happened, Registered, opened

async def main():
    async with opened(Path(sys.argv[1])) as journal:
        stream = journal.event_stream("people", Happened)
        for number in range(10_000):
            await stream.persist(Registered(str(number), f"{number}@example.org"))
            if number % 2:
                await journal.forget(str(number))
                print(number, flush=True)

anyio.run(main)
"""


def killed_while_forgetting(folder: Path, count: int) -> set[int]:
    """Kill a program after it has forgotten so many people; return whom it has forgotten."""
    with subprocess.Popen([sys.executable, "-c", FORGETS, str(folder)], stdout=subprocess.PIPE, cwd=ROOT) as process:
        assert process.stdout is not None
        forgotten = {int(process.stdout.readline()) for _ in range(count)}
        process.kill()
        return forgotten | {int(line) for line in process.stdout if line.endswith(b"\n")}


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
@pytest.mark.parametrize("count", range(5, 8))
@pytest.mark.slow
async def test_forgotten_people_stay_forgotten_wherever_the_process_is_killed(count, tmp_path):
    forgotten = await run_sync(killed_while_forgetting, tmp_path, count)
    async with opened(tmp_path) as journal:
        events = await journal.event_stream("people", Happened).query().run_collect()
    assert all(event == Registered(str(n), f"{n}@example.org") for n, event in enumerate(events) if n % 2 == 0)
    assert [events[number].email for number in forgotten] == [""] * len(forgotten)


@pytest.mark.anyio
async def test_a_person_that_cannot_be_stored_fails_alone(tmp_path):
    failed = []
    async with opened(tmp_path) as journal:
        people = journal.event_stream("people", Happened)

        async def register(name: str) -> None:
            try:
                await people.persist(Registered(name, ADA))
            except ValueError as error:
                failed.append(str(error))

        async with anyio.create_task_group() as tasks:
            for name in ("ada", "x" * 513, "grace", "\0", "alan", "\ud800"):
                tasks.start_soon(register, name)
        assert {event.customer_id for event in await people.query().run_collect()} == {"ada", "grace", "alan"}
        assert len(failed) == 3


class Slow(KeyFile):
    """Answers after something else has happened."""

    meanwhile = staticmethod(lambda: None)

    def keys_of(self, subjects):
        found = super().keys_of(subjects)
        self.meanwhile()
        return found


@pytest.mark.anyio
async def test_a_key_that_is_destroyed_on_its_way_is_not_used(tmp_path):
    with Slow(tmp_path / "keys.db") as keys:
        ring = Keyring(lambda: keys, is_owner=False)
        ring.open()

        def destroy() -> None:
            keys.meanwhile = lambda: None
            keys.destroy(keys.ids_of(["ada"]))
            ring.clear()

        keys.meanwhile = destroy
        await ring.prepare(["ada"])
        assert ring.decrypted(ring.encrypted(b"new", ["ada"])) == b"new"
