"""`Story`: two hubs, two spaces and their devices, under an operator who does only what the manual says.

The seed decides the order of the steps. Devices replicate meanwhile, so two runs of a seed can differ. The checks hold
for every timing: they use only what a replica has acknowledged or shown.
"""

import itertools
import shutil
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Annotated

import anyio

from calliope.personal import Personal
from replication.spaces import back_up_hub, move_in, move_out, restore_hub, restore_space
from replication.spaces.backups.manifest import backups_in
from tests.helpers.waiting import until
from tests.integration.spaces.hubs import PATIENCE
from tests.integration.spaces.machine.model import Customer, Device
from tests.integration.spaces.machine.processes import (
    KEPT_BYTES,
    HubProcess,
    Route,
    content,
    edit_much,
    log_bytes,
    write,
)

WEIGHTS = {
    "write": 5,
    "sync": 5,
    "write_on_hub": 2,
    "write_personal": 1,
    "switch": 4,
    "stay_away": 1,
    "admit": 2,
    "revoke": 2,
    "leave": 1,
    "knock": 1,
    "replace_secret": 1,
    "fill": 1,
    "sleep": 1,
    "kill": 2,
    "stop": 1,
    "back_up": 2,
    "restore": 2,
    "lose_hub": 2,
    "repeat_changes": 1,
    "move": 2,
}
"""The steps, and how often each comes in one round. A round is shuffled, so every story has every step."""


@dataclass(frozen=True)
class Stay:
    guest: str
    address: Annotated[str | None, Personal("guest")]


class Story:
    """One run. Each step gets the space that it concerns."""

    def __init__(self, folder: Path, seed: int) -> None:
        self.folder, self.random, self.numbers = folder, Random(seed), itertools.count(1)
        self.has_keys = seed % 2 == 1
        self.hubs = [
            HubProcess(folder / "one", keys=self.has_keys, marks=folder / "marks"),
            HubProcess(folder / "two", keys=self.has_keys),
        ]
        self.customers: list[Customer] = []
        self.backups: dict[HubProcess, list[tuple[Path, dict[Customer, set[str]]]]] = {hub: [] for hub in self.hubs}

    async def run(self) -> None:
        async with AsyncExitStack() as self.stack:
            for name in ("acme", "zeta"):
                route = await self.stack.enter_async_context(Route(self.random.choice(self.hubs)))
                self.customers.append(Customer(name, route))
            for hub in self.hubs:
                self.stack.callback(hub.kill)
                await hub.start()
            for customer in self.customers:
                async with customer.hub.registry() as registry:
                    await registry.add_space(customer.name)
                for is_reader in (False, False, True):
                    await (await self._admitted(customer, is_reader=is_reader)).start()
            for hub in self.hubs:
                await self._back_up(hub)
            steps = [step for step, count in WEIGHTS.items() for _ in range(count)]
            for step in self.random.sample(steps, len(steps)):
                [customer] = self.random.choices(self.customers, [5, 1])
                print(step, customer.name, "on", customer.hub.folder.name)
                await getattr(self, step)(customer)
                for device in customer.devices:
                    if device.node is not None:
                        await device.look()
            for customer in self.customers:
                print("finish", customer.name)
                await self._finish(customer)

    # Devices --------------------------------------------------------------------------------------------------------

    async def write(self, customer: Customer) -> None:
        await self._write(self._one_of(customer.writers))

    async def sync(self, customer: Customer) -> None:
        device = self._one_of(customer.writers)
        await self._write(device)
        await self._sync(device)

    async def write_on_hub(self, customer: Customer) -> None:
        await customer.hub.start()
        customer.written.add(item := f"hub {next(self.numbers)}")
        await customer.hub.ask("write", customer.name, item)
        customer.at_hub.add(item)

    async def write_personal(self, customer: Customer) -> None:
        if self.has_keys:
            node = await self._one_of(customer.writers).start()
            customer.people.append(guest := str(next(self.numbers)))
            stays = node.journal.replicated_event_stream("stays", Stay, replica_id=node.replica_id, follows="observed")
            await stays.persist(Stay(guest, "Main Street"))

    async def switch(self, customer: Customer) -> None:
        device = self._one_of(customer.good)
        await (device.start() if device.node is None else device.stop())

    async def stay_away(self, customer: Customer) -> None:
        """Let the logs be compacted without a device that has an unsent write. Sometimes restore the hub then."""
        absent = await self._spared(customer.writers)
        busy = self._one_of([each for each in customer.writers if each is not absent])
        await self._sync(absent)
        await customer.hub.stop()
        await self._write(absent)
        await absent.stop()
        await self._sync(busy)
        await edit_much(busy.node)
        await self._sync(busy)
        with anyio.fail_after(PATIENCE):
            while max(await log_bytes(busy.node), await customer.hub.ask("log bytes", customer.name)) > 2 * KEPT_BYTES:
                await self._write(busy)
                await anyio.sleep(0.1)
        if self.random.random() < 0.5:
            await self.restore(customer)

    async def leave(self, customer: Customer) -> None:
        device = await self._spared(customer.writers)
        await self._serve(customer)
        await self._write(device)
        await device.node.leave(PATIENCE)
        customer.at_hub |= device.held
        device.state = "left"
        await device.stop()

    async def knock(self, customer: Customer) -> None:
        """Let each revoked device and each replaced secret try to connect."""
        await self.repeat_changes(customer)
        await self.write_on_hub(customer)
        for device in customer.devices:
            if device.state == "revoked" or (device.state == "admitted" and device.earlier_secret):
                await device.stop()
                await device.start("" if device.state == "revoked" else device.earlier_secret)
                await self._is_refused(device)

    async def sleep(self, customer: Customer) -> None:
        """Let the space close under its connections. The next step meets sleeping devices."""
        await self._level(customer)
        with anyio.fail_after(PATIENCE):
            while await customer.hub.ask("is open", customer.name):  # noqa: ASYNC110 - it is another process
                await anyio.sleep(0.05)

    # The operator ---------------------------------------------------------------------------------------------------

    async def admit(self, customer: Customer) -> None:
        await (await self._admitted(customer, is_reader=self.random.random() < 0.3)).start()

    async def revoke(self, customer: Customer) -> None:
        await self.repeat_changes(customer)
        device = await self._spared(customer.good)
        await (device.start() if device.is_reader else self._write(device))
        if self.random.random() < 0.5:
            await self._sync(device)
        async with customer.hub.registry() as registry:
            await registry.revoke(customer.name, device.name)
        device.state, device.may_know = "revoked", customer.written | {"late"}
        if not device.is_reader:
            await write(device.node, "late")

    async def replace_secret(self, customer: Customer) -> None:
        await self.repeat_changes(customer)
        device = self._one_of(customer.good)
        await device.start()
        async with customer.hub.registry() as registry:
            device.earlier_secret, device.secret = device.secret, await registry.new_secret(customer.name, device.name)
        await customer.hub.start()
        await self._is_refused(device)
        await device.start()

    async def fill(self, customer: Customer) -> None:
        async with customer.hub.registry() as registry:
            await registry.set_limit(customer.name, 1)
        customer.is_full = True
        await self.write(customer)

    async def kill(self, customer: Customer) -> None:
        await self.write(customer)
        await anyio.sleep(self.random.random() / 50)
        customer.hub.kill()
        if self.random.random() < 0.7:
            await customer.hub.start()

    async def stop(self, customer: Customer) -> None:
        await customer.hub.stop()

    async def back_up(self, customer: Customer) -> None:
        await self._back_up(customer.hub)

    async def restore(self, customer: Customer) -> None:
        hub = customer.hub
        saved = [(each, *backup) for each in self.hubs for backup in self.backups[each] if customer in backup[1]]
        maker, folder, held = self.random.choice(saved)
        print("  from", folder)
        await self._command(hub, restore_space, backup=folder, space=customer.name, keys=maker.folder / "keys")
        customer.at_hub, customer.was_restored = set(held[customer]), True

    async def lose_hub(self, customer: Customer) -> None:
        hub = customer.hub
        hub.kill()
        old = (hub.folder / "hub").rename(hub.folder / f"lost-{next(self.numbers)}")
        if self.random.random() < 0.5 and (old / "keys").exists():
            shutil.copytree(old / "keys", hub.folder / "hub" / "keys")
        folder, held = self.random.choice(self.backups[hub])
        print("  from", folder)
        await self._command(hub, restore_hub, backup=folder, keys=hub.folder / "keys")
        for each in self.customers:
            if each.hub is hub:
                if each not in held:
                    await self._command(hub, move_in, folder=each.last_move[0])
                each.at_hub = set(held[each] if each in held else each.last_move[1])
                each.is_outdated = each.is_full = each.was_restored = True  # the backup may have a limit
                for device in each.devices:
                    if device.state == "revoked":  # the manual says that it gets in until it is revoked again
                        await device.stop()
            elif each in held:
                await self._command(hub, move_out, space=each.name, folder=self.folder / f"move-{next(self.numbers)}")
        if self.random.random() < 0.7:
            await hub.start()
            await anyio.sleep(self.random.random() / 2)  # some devices return before the operator goes on

    async def repeat_changes(self, customer: Customer) -> None:
        if not customer.is_outdated:
            return
        customer.is_outdated = False
        async with customer.hub.registry() as registry:
            known = {each.name for each in await registry.devices(customer.name)}
            for device in self.random.sample(customer.devices, len(customer.devices)):
                if device.state != "admitted":
                    if device.name not in known:
                        await registry.add_device(customer.name, device.name, reader=device.is_reader)
                    await registry.revoke(customer.name, device.name)
                    continue
                if device.name not in known:
                    device.secret = await registry.add_device(customer.name, device.name, reader=device.is_reader)
                elif (await registry.tables.device(customer.name, device.name)).secret != device.secret:
                    device.secret = await registry.new_secret(customer.name, device.name)
                else:
                    continue
                if device.node is not None:
                    await device.node.replace_credentials(secret=device.secret)

    async def move(self, customer: Customer) -> None:
        folder = self.folder / f"move-{next(self.numbers)}"
        [other] = set(self.hubs) - {customer.hub}
        await self._command(customer.hub, move_out, space=customer.name, folder=folder, to=other.registry().folder.name)
        await self.write(customer)
        await self._command(other, move_in, folder=folder)
        if self.random.random() < 0.5:
            async with customer.hub.registry() as registry:
                await registry.delete_space(customer.name)
        customer.route.hub, customer.last_move = other, (folder, set(customer.at_hub))

    # Checks ---------------------------------------------------------------------------------------------------------

    async def _finish(self, customer: Customer) -> None:
        for device in self.random.sample(customer.good, len(customer.good)):
            await device.start()
        await self.sleep(customer)
        await self.write_on_hub(customer)
        await self._become_equal(customer)
        await self.knock(customer)
        for device in customer.good:
            await (device.start() if device.is_reader else self._write(device))
        await self._become_equal(customer)
        if customer.people:
            node = self._one_of(customer.writers).node
            await node.journal.forget(*customer.people)
            await node.wait_until_forgotten(*customer.people, timeout=PATIENCE)
        await self._one_of(customer.writers).node.wait_until_held("all", PATIENCE)  # no absent member is left
        for device in customer.good:
            assert not device.node.forks
            await device.stop()

    async def _become_equal(self, customer: Customer) -> None:
        """Wait until all good devices are connected and equal. They get no help: the hub is asked last."""
        owed = customer.at_hub.union(*[device.held for device in customer.good])
        with anyio.move_on_after(PATIENCE):
            while True:
                shown = {device.name: await content(device.node) for device in customer.good}
                elements, count, events = first = next(iter(shown.values()))
                are_equal = all(shown[each.name] == first and each.node.peers == {"hub"} for each in customer.good)
                if are_equal and elements >= owed and await customer.hub.ask("content", customer.name) == first:
                    assert elements <= set(events) <= customer.written
                    assert len(elements) <= count <= len(events) == len(set(events))
                    return
                await anyio.sleep(0.05)
        lacking = {name: owed - each[0] for name, each in shown.items()}
        raise AssertionError(f"the devices are not connected and equal; they lack {lacking}, and show {shown}")

    async def _is_refused(self, device: Device) -> None:
        node, count = device.node, device.node.refusals
        await until(lambda: node.refusals > count and not node.peers)
        await device.look()
        await device.stop()

    async def _level(self, customer: Customer) -> None:
        """Bring all writes of the running devices to the hub. Those that only a reader has take the manual's way."""
        await self._serve(customer)
        for device in sorted(customer.good, key=lambda each: each.is_reader):
            if device.node is None:
                continue
            await self._sync(device)
            vector = device.node.journal.store.vector
            if device.is_reader and not (await customer.hub.ask("held", customer.name)).descends(vector):
                assert customer.was_restored
                await device.stop()
                rescue = await self._admitted(customer, is_reader=False)
                shutil.copytree(device.folder, rescue.folder)
                await self._sync(rescue)
                await rescue.stop()
                async with customer.hub.registry() as registry:
                    await registry.revoke(customer.name, rescue.name)
                rescue.state, rescue.may_know = "revoked", set(customer.written)
                await device.start()

    # Parts of steps -------------------------------------------------------------------------------------------------

    def _one_of(self, devices: list[Device]) -> Device:
        device = self.random.choice(devices)
        print("  with", device.name)
        return device

    async def _spared(self, devices: list[Device]) -> Device:
        """Return a device that is to go. The space keeps a writer."""
        device = self._one_of(devices)
        if device.customer.writers == [device]:
            await self._admitted(device.customer, is_reader=False)
        return device

    async def _admitted(self, customer: Customer, *, is_reader: bool) -> Device:
        name = f"{'reader' if is_reader else 'writer'}-{next(self.numbers)}"
        print("  admits", name)
        async with customer.hub.registry() as registry:
            secret = await registry.add_device(customer.name, name, reader=is_reader)
        device = Device(customer, name, self.folder / name, secret, is_reader, self.has_keys and not is_reader)
        customer.devices.append(device)
        self.stack.push_async_callback(device.stop)
        return device

    async def _write(self, device: Device) -> None:
        device.customer.written.add(item := f"{device.name} {next(self.numbers)}")
        await write(await device.start(), item)
        device.held.add(item)

    async def _serve(self, customer: Customer) -> None:
        """End all that keeps good devices out."""
        await customer.hub.start()
        await self.repeat_changes(customer)
        if customer.is_full:
            async with customer.hub.registry() as registry:
                await registry.set_limit(customer.name, None)
            customer.is_full = False

    async def _sync(self, device: Device) -> None:
        customer = device.customer
        await self._serve(customer)
        node = await device.start()
        before = await device.look()
        await node.sync(PATIENCE)
        lost = customer.at_hub - await device.look()
        assert not lost, f"the hub has acknowledged {lost}, which {device.name} does not get"
        if not device.is_reader:
            customer.at_hub |= before

    async def _back_up(self, hub: HubProcess) -> None:
        held = {each: set(each.at_hub) for each in self.customers if each.hub is hub}
        await self._command(hub, back_up_hub, folder=hub.folder / "backups", keys=hub.folder / "keys")
        self.backups[hub].append((backups_in(hub.folder / "backups")[0], held))

    async def _command(self, hub: HubProcess, function, **arguments) -> None:
        """Run a command. Sometimes it is killed, and run again."""
        command = partial(function, **arguments)
        if self.random.random() < 0.7 or await hub.run_killed(self.random.randint(1, 6), command):
            async with hub.registry() as registry:
                await command(registry)
