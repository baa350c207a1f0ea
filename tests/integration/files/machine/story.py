"""A seeded story of a hub and three devices that attach files, with a model of what their records refer to.

Each story has every kind of step, in its own order. Unused files have their 30 days, which only `collect` ends.
So a slow machine cannot lose a file between `add` and the write of its record.
"""

import shutil
import time
from dataclasses import replace
from random import Random

from replication import Settings
from replication.records import File
from tests.helpers.waiting import eventually
from tests.integration.files.machine import commands
from tests.integration.files.machine.processes import Process, Site, sync
from tests.integration.releases.driver import PATIENCE_SECONDS

SETTINGS = Settings(gossip_interval_seconds=0.2)

STEPS = {
    "attach": 3,
    "append": 2,
    "copy": 2,
    "remove": 2,
    "delete": 2,
    "abandon": 1,
    "evict": 2,
    "come_or_go": 3,
    "conflict": 1,
    "copy_a_deleted_job": 1,
    "snapshot": 1,
    "kill_device": 1,
    "kill_hub": 1,
    "collect": 1,
    "back_up": 1,
    "restore": 1,
    "lose_disk": 1,
}
"""How often each step occurs. A step is a method that takes a device."""


class Story:
    def __init__(self, site: Site, seed: int) -> None:
        self._site, self._hub, self._dice = site, site.hub, Random(seed)
        self._lazy = [site.device(name, settings=SETTINGS).start() for name in ("anna", "ben")]
        # An eager device can repair what the hub has lost, and so hide a fault. Only odd seeds have one.
        self._devices = [*self._lazy, site.device("kiosk", settings=SETTINGS, keep_files=seed % 2 == 1).start()]
        self._absent: set[Process] = set()
        self._contents: dict[File, bytes] = {}
        self._jobs: dict[str, set[File]] = {}
        self._deleted: set[str] = set()

    def run(self) -> None:
        for device in self._devices:
            self.attach(device)
        self._sync()
        self.back_up(self._hub)
        steps = [name for name, count in STEPS.items() for _ in range(count)]
        for name in self._dice.sample(steps, len(steps)):
            device = self._dice.choice(self._devices)
            print(time.strftime("%X"), name, device.name, "absent:", *sorted(each.name for each in self._absent))
            getattr(self, name)(device)
        self._check_the_end()

    def attach(self, device: Process) -> str:
        return self._insert(device, [self._add(device), self._add(device)])

    def append(self, device: Process) -> None:
        job_id, _ = self._choose(device)
        device.call(commands.append, job_id, photo := self._add(device))
        self._jobs[job_id].add(photo)

    def copy(self, device: Process) -> None:
        _, photo = self._choose(device)
        self._insert(device, [photo])

    def remove(self, device: Process) -> None:
        job_id, photo = self._choose(device)
        device.call(commands.remove, job_id, photo)
        self._jobs[job_id].discard(photo)

    def delete(self, device: Process) -> None:
        job_id, _ = self._choose(device)
        self._delete(device, job_id)

    def abandon(self, device: Process) -> None:
        """Add a file that no record ever gets."""
        self._add(device)

    def evict(self, device: Process) -> None:
        """Try to evict all files while the newest ones may still be on their way."""
        device = device if device in self._lazy else self._other_than(device)
        self._connect(device)
        self.attach(device)
        eventually(lambda: device.call(commands.evict, set(self._contents)))

    def come_or_go(self, device: Process) -> None:
        (self._connect if device in self._absent else self._disconnect)(device)

    def conflict(self, device: Process) -> None:
        """Replace a cover on two devices. The job has no photos, so no other step ends its conflict."""
        other = self._other_than(device)
        other.call(commands.set_cover, job_id := self._insert(other, []), self._add(other))
        self._connect(device, other)
        self._disconnect(device)
        for each in (device, other):
            each.call(commands.set_cover, job_id, cover := self._add(each))
            self._jobs[job_id].add(cover)

    def copy_a_deleted_job(self, device: Process) -> None:
        """Collect while only an absent device refers to a file, and only keepers have its bytes."""
        other = self._other_than(device)
        job_id = self.attach(other)
        self._connect(device, other)

        def evict() -> None:
            assert not other.call(commands.evict, self._jobs[job_id])

        eventually(evict)
        self._disconnect(device)
        self._delete(other, job_id)
        self.collect(other)
        assert all(map(self._site.arrived_bytes, self._jobs[job_id])), "a file of an absent writer was collected"
        self._insert(device, device.call(commands.photos)[job_id][:1])

    def snapshot(self, device: Process) -> None:
        """Let a device with unsent files learn of new and deleted jobs from a snapshot."""
        self._disconnect(device)
        self._connect(other := self._other_than(device))
        self.attach(device)
        self.delete(other)
        job_id = self.attach(other)
        other.call(commands.fill_log)
        self._sync()
        eventually(lambda: self._hub.call(commands.compact_beyond, device.call(commands.held)))
        self._connect(device)
        assert device.call(commands.references)[job_id] == self._jobs[job_id]

    def kill_device(self, device: Process) -> None:
        self._kill_during_upload(device, device)

    def kill_hub(self, device: Process) -> None:
        self._kill_during_upload(device, self._hub)

    def collect(self, _: Process) -> None:
        """End the 30 days on all nodes, and wait until each has noticed it."""
        self._sync()
        folders = map(self._site.files_of, (self._hub, *self._devices))
        # A node that has started without files has no task that could notice it.
        markers = [folder / "free-early" for folder in folders if any(folder.glob("file-*"))]

        def have_noticed() -> None:
            self._hub.call(commands.missing)  # keeps the space open
            assert not [marker for marker in markers if marker.exists()]

        for marker in markers:
            marker.touch()
        eventually(have_noticed)

    def back_up(self, _: Process) -> None:
        self._backup = self._hub.call(commands.back_up, self._site.folder / "backups")

    def restore(self, device: Process) -> None:
        """Restore the running hub, which has the only copies of files that are newer than the backup."""
        self.attach(self._lazy[0])
        self.evict(self._lazy[0])
        self.attach(device)
        self._disconnect(self._lazy[0])
        self._hub.call(commands.restore, self._backup)
        self.collect(device)  # only the absent device may still have the records of those files
        self._connect(*self._devices)

    def lose_disk(self, device: Process) -> None:
        """Lose files that the hub has confirmed. None was evicted since the backup: that is a stated limit."""
        self.back_up(device)
        self.attach(device)
        self._connect(device)
        self._hub.kill()
        shutil.rmtree(self._site.folder / "hub")
        self._hub.start(listen=None).call(commands.restore, self._backup)
        self._hub.stop()
        self._hub.start()
        self._connect(*self._devices)

    def _check_the_end(self) -> None:
        jobs = {job_id: files for job_id, files in self._jobs.items() if job_id not in self._deleted}
        used = set().union(*jobs.values())
        assert set() < used < self._contents.keys()
        self._connect(*self._devices)
        assert self._hub.call(commands.missing) == set(), "all devices are synced, but the hub lacks files"
        nodes = [self._hub, *self._devices]
        for node in reversed(nodes):
            node.stop()
        for node in nodes:
            node.start(settings=replace(SETTINGS, keep_unused_files_seconds=0.1))

        def unused_files_are_gone() -> None:
            self._hub.call(commands.missing)  # keeps the space open
            for node in nodes:
                names = {path.name for path in self._site.files_of(node).iterdir()}
                left = names - {file.id for file in used} - {"format", "keepers.json", "unused.json", "backlog.json"}
                assert not left, f"{node.name} still has {left}"

        eventually(unused_files_are_gone)
        for device in self._devices:
            found = device.call(commands.references)
            assert found == jobs, f"{device.name} has {found}, not {jobs}"
            for file in used:
                assert device.call(commands.fetch, file) == self._contents[file]

    def _add(self, device: Process, size: int = 0) -> File:
        content = self._dice.randbytes(size or self._dice.choice([16, 3000, 50_000]))
        self._contents[file := device.call(commands.add, content)] = content
        print("   ", device.name, "adds", file.id)
        return file

    def _insert(self, device: Process, photos: list[File]) -> str:
        device.call(commands.insert, job_id := f"job-{len(self._jobs)}", photos)
        self._jobs[job_id] = set(photos)
        return job_id

    def _delete(self, device: Process, job_id: str) -> None:
        device.call(commands.delete, job_id)
        self._deleted.add(job_id)

    def _choose(self, device: Process) -> tuple[str, File]:
        """Return a job that a device shows, and one of its photos."""
        self._sync()  # or a deletion could arrive before the device edits the job
        while not (photos := device.call(commands.photos)):
            self.attach(device)
        job_id = self._dice.choice(sorted(photos))
        return job_id, self._dice.choice(photos[job_id])

    def _other_than(self, device: Process) -> Process:
        return self._dice.choice([each for each in self._lazy if each is not device])

    def _kill_during_upload(self, device: Process, killed: Process) -> None:
        self._connect(device)
        self._insert(device, [video := self._add(device, 2_000_000)])
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not self._site.arrived_bytes(video):
            assert time.monotonic() < deadline, "the upload does not begin"
            time.sleep(0.002)
        killed.kill()
        killed.start()

    def _disconnect(self, device: Process) -> None:
        if device not in self._absent:
            self._absent.add(device)
            device.stop()
            device.start(peers=[])

    def _connect(self, *devices: Process) -> None:
        for device in devices:
            if device in self._absent:
                self._absent.remove(device)
                device.stop()
                device.start()
        self._sync()

    def _sync(self) -> None:
        """Let all connected devices send, and then receive."""
        for device in self._devices * 2:
            if device not in self._absent:
                device.call(sync)
