"""Hosts and switches in network namespaces of their own, and nodes that run on the hosts.

No namespace has a link to an interface of the machine, so no packet leaves them. A namespace has no name, and ends with
its last process, so a killed test leaves none behind.

The clocks of the nodes stand still, except when a test moves them. So a slow machine misses no deadline.
"""

import json
import os
import select
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from pathlib import Path

from tests.integration.releases.driver import PATIENCE_SECONDS, THIS_RELEASE

PATH = os.pathsep.join([os.environ.get("PATH", ""), "/usr/sbin", "/sbin"])
SECRET = "the secret of the shop"

STEP_SECONDS = 1.0
REAL_STEP_SECONDS = 0.04
"""Real time for each step of the clocks, in which packets travel."""

SETTLING_SECONDS = 30.0
"""Real time in which nodes may finish what they have begun, after their clocks have reached a deadline."""


def why_impossible() -> str:
    """Return why this machine cannot make networks, or an empty text."""
    if missing := [tool for tool in ("ip", "unshare", "nsenter") if not shutil.which(tool, path=PATH)]:
        return f"it needs Linux with iproute2 and util-linux, and {', '.join(missing)} is missing"
    devices = "ip link add type veth && ip link add type bridge"
    tried = subprocess.run(
        ["unshare", "--net", "sh", "-c", devices], env={"PATH": PATH}, capture_output=True, text=True, check=False
    )
    return f"it needs the right to make network namespaces: {tried.stderr.strip()}" if tried.returncode else ""


class Namespace:
    """A network stack with only a loopback interface."""

    def __init__(self, lan: Lan) -> None:
        self.lan = lan
        holder = lan.start(["unshare", "--net", "sh", "-c", "echo made && exec cat"])
        assert holder.stdout.readline() == "made\n"
        self.pid = holder.pid
        self.ip("link set lo up")

    def start(self, *command: object, code: Path = THIS_RELEASE, **options) -> subprocess.Popen[str]:
        return self.lan.start(["nsenter", f"--target={self.pid}", "--net", *map(str, command)], code, **options)

    def ip(self, *commands: str) -> None:
        command = ["nsenter", f"--target={self.pid}", "--net", "ip", "-batch", "-"]
        subprocess.run(command, input="\n".join(commands) + "\n", env={"PATH": PATH}, text=True, check=True)


class Switch(Namespace):
    def __init__(self, lan: Lan) -> None:
        super().__init__(lan)
        self.ip("link add name switch type bridge mcast_snooping 0", "link set switch up")


class Host(Namespace):
    def __init__(self, lan: Lan, name: str) -> None:
        super().__init__(lan)
        self.name = name
        self._ports: dict[str, tuple[Switch, str]] = {}

    def plug(self, switch: Switch, *addresses: str, adapter: str = "eth0", forwards: bool = True) -> Host:
        """Connect a new adapter to a switch. It replaces an adapter with the same name."""
        if adapter in self._ports:
            self.unplug(adapter)
        port = f"port{next(self.lan.numbers)}"
        self._ports[adapter] = switch, port
        self.ip(f"link add {adapter} type veth peer name {port} netns {switch.pid}", f"link set {adapter} up")
        self.forward(forwards=forwards, adapter=adapter)
        self.set_addresses(*addresses, adapter=adapter)
        return self

    def unplug(self, adapter: str = "eth0") -> None:
        del self._ports[adapter]
        self.ip(f"link delete {adapter}")

    def set_addresses(self, *addresses: str, adapter: str = "eth0") -> None:
        self.ip(f"address flush dev {adapter} scope global", *(f"address add {one} dev {adapter}" for one in addresses))

    def forward(self, *, forwards: bool, adapter: str = "eth0") -> None:
        """Let the switch forward the packets of this host, or not. The host sees no change."""
        switch, port = self._ports[adapter]
        switch.ip(f"link set {port} up", f"link set {port} {'master switch' if forwards else 'nomaster'}")

    def node(self, replica_id: str = "", *, code: Path = THIS_RELEASE, **options: object) -> Device:
        """Start a node with the journal of this host. The options are those of `Node.open`."""
        usual = {"listen": "0.0.0.0:0", "discover": True, "cluster": "shop", "secret": SECRET}
        device = Device(self, {"replica_id": replica_id or self.name, **usual, **options}, code)
        self.lan.devices.append(device)
        return device


class Device:
    """A node in a process of its own; `device.py` has the commands."""

    def __init__(self, host: Host, options: dict[str, object], code: Path) -> None:
        self.host, self.replica_id = host, options["replica_id"]
        self._log = host.lan.folder / f"{host.name}.log"
        program = Path(__file__).with_name("device.py")
        with self._log.open("a") as log:
            arguments = f"{host.name}.db", json.dumps(options)
            self._process = host.start(sys.executable, "-P", program, *arguments, code=code, stderr=log)

    def do(self, *command: object):
        print(json.dumps(command), file=self._process.stdin, flush=True)
        has_answer = select.select([self._process.stdout], [], [], PATIENCE_SECONDS)[0]
        answer = self._process.stdout.readline() if has_answer else ""
        assert answer, f"{self.host.name} does not answer: {self._log.read_text()[-3000:]}"
        return json.loads(answer)

    def logged(self) -> list[str]:
        return self._log.read_text().splitlines()

    def warnings(self) -> list[str]:
        """Return the lines of the log above INFO, with their tracebacks."""
        return [line for line in self.logged() if not line.startswith("INFO")]

    def kill(self) -> None:
        self.host.lan.devices.remove(self)
        self._process.kill()
        self._process.wait()


class Lan:
    """Makes hosts and switches, and keeps the time of their nodes."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self._stack = folder, stack
        self.devices: list[Device] = []
        self.hosts: list[Host] = []
        self.numbers = count()

    def switch(self) -> Switch:
        return Switch(self)

    def host(self, name: str) -> Host:
        self.hosts.append(Host(self, name))
        return self.hosts[-1]

    def start(self, command: list[str], code: Path = THIS_RELEASE, **options) -> subprocess.Popen[str]:
        environment = {"PATH": PATH, "PYTHONPATH": str(code), "SHOP_SECRET": SECRET}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        process = self._stack.enter_context(
            subprocess.Popen(command, cwd=self.folder, env=environment, **pipes, **options)
        )
        self._stack.callback(process.kill)
        return process

    def pass_time(self, seconds: float, steps: int = 1) -> None:
        for _ in range(steps):
            for device in self.devices:
                device.do("skip", seconds / steps)
            time.sleep(REAL_STEP_SECONDS)

    def within(self, seconds: float, condition: Callable[[], object]) -> bool:
        """Return whether a condition becomes true before the clocks of the nodes have advanced by more than that."""
        for host in self.hosts:  # the kernel keeps real time, and would remember who had an address for too long
            host.ip("neighbour flush all")
        steps = max(40, int(seconds / STEP_SECONDS))
        for step in range(steps):
            if condition():
                return True
            self.pass_time(seconds / steps)
            if step > steps / 2:  # nodes that are late may be waiting for the processor
                time.sleep(5 * REAL_STEP_SECONDS)
        deadline = time.monotonic() + SETTLING_SECONDS
        while not condition():
            if time.monotonic() > deadline:
                return False
            time.sleep(0.2)
        return True

    def meet_within(self, seconds: float, *devices: Device) -> bool:
        """Return whether each pair is connected in time. A new write must arrive too: a connection may be dead."""
        items = {f"item {next(self.numbers)}": device for device in devices}
        for item, device in items.items():
            device.do("add", item)

        def has_met(device: Device) -> bool:
            others = {each.replica_id for each in devices if each is not device}
            return others <= set(device.do("peers")) and items.keys() <= set(device.do("items"))

        return self.within(seconds, lambda: all(map(has_met, devices)))


@contextmanager
def lan_in(folder: Path) -> Iterator[Lan]:
    with ExitStack() as stack:
        yield Lan(folder, stack)
