"""The network of a shop changes in every way, in an order that a seed chooses. All nodes must meet each time."""

from pathlib import Path
from random import Random

import pytest

from tests.helpers.scale import scaled
from tests.integration.lan.network import Device, Lan
from tests.integration.releases.driver import THIS_RELEASE

RULE_SECONDS = 120
OWN_CHANGE_SECONDS = 10
"""The goal for a change that a machine can see in its own addresses."""

HOUR = 3600

OF_AN_OUTAGE = ("has been silent for", "it was silent for", "did not greet within", "s for one frame")
"""Parts of the warnings that are right when a network fails, or a clock jumps."""


class Shop:
    """Three tills at one switch. Each change returns the time within which they must meet after it."""

    def __init__(self, lan: Lan, random: Random, code: Path) -> None:
        self.lan, self.random, self.code = lan, random, code
        self.switch = lan.switch()
        self.subnet = "192.0.2"
        self.free_numbers = random.sample(range(1, 250), 100)
        self.addresses: dict[str, str] = {}
        self.tills = [lan.host(f"till-{n}").plug(self.switch, forwards=False).node(code=code) for n in range(3)]

    def lease(self, till: Device) -> str:
        self.addresses[till.host.name] = f"{self.subnet}.{self.free_numbers.pop()}/24"
        return self.addresses[till.host.name]

    def hours_pass(self) -> None:
        self.lan.pass_time(60, steps=6)
        self.lan.pass_time(self.random.uniform(2, 14) * HOUR, steps=12)

    def open_before_dhcp_and_the_switch(self) -> int:
        self.lan.pass_time(30, steps=6)
        for till in self.tills:
            till.host.set_addresses(self.lease(till))
        self.hours_pass()
        for till in self.tills:
            till.host.forward(forwards=True)
        return RULE_SECONDS

    def replace_the_router(self) -> int:
        self.subnet = "198.51.100" if self.subnet == "192.0.2" else "192.0.2"
        for till in self.tills:
            till.host.set_addresses(self.lease(till))
        return OWN_CHANGE_SECONDS

    def swap_addresses(self) -> int:
        one, two = (till.host for till in self.random.sample(self.tills, 2))
        self.addresses[one.name], self.addresses[two.name] = self.addresses[two.name], self.addresses[one.name]
        for host in (one, two):
            host.set_addresses(self.addresses[host.name])
        return OWN_CHANGE_SECONDS

    def spend_a_night_apart(self) -> int:
        host = self.random.choice(self.tills).host
        host.forward(forwards=False)
        self.hours_pass()
        host.forward(forwards=True)
        return RULE_SECONDS

    def get_new_addresses_while_the_switch_is_off(self) -> int:
        for till in self.tills:
            till.host.forward(forwards=False)
        self.replace_the_router()
        self.lan.pass_time(self.random.uniform(200, 1000), steps=20)
        for till in self.tills:
            till.host.forward(forwards=True)
        return RULE_SECONDS

    def visit_another_network(self) -> int:
        till = self.random.choice(self.tills)
        till.host.plug(self.lan.switch(), "10.0.0.7/24")
        self.hours_pass()
        till.host.plug(self.switch, self.lease(till))
        return OWN_CHANGE_SECONDS

    def switch_an_adapter_off_and_on(self) -> int:
        host = self.random.choice(self.tills).host
        host.ip("link set eth0 down")
        self.hours_pass()
        host.ip("link set eth0 up")
        return OWN_CHANGE_SECONDS

    def join_a_vpn_that_keeps_its_clients_apart(self) -> int:
        for number, till in enumerate(self.tills, 1):
            till.host.plug(self.lan.switch(), f"10.8.0.{number}/24", adapter="tun0")
        return self.replace_the_router()  # the present connections would hide a wrong choice

    def restart_out_of_reach_with_another_port(self) -> int:
        till = self.tills.pop(self.random.randrange(len(self.tills)))
        till.host.forward(forwards=False)
        till.kill()
        self.tills.append(till.host.node(code=self.code))
        self.lan.pass_time(300, steps=20)
        till.host.forward(forwards=True)
        return RULE_SECONDS


def tell_story(lan: Lan, seed: int, code: Path) -> None:
    shop = Shop(lan, random := Random(seed), code)
    changes = [
        shop.replace_the_router,
        shop.swap_addresses,
        shop.spend_a_night_apart,
        shop.get_new_addresses_while_the_switch_is_off,
        shop.visit_another_network,
        shop.switch_an_adapter_off_and_on,
        shop.join_a_vpn_that_keeps_its_clients_apart,
        shop.restart_out_of_reach_with_another_port,
    ]
    random.shuffle(changes)
    story = []
    for change in [shop.open_before_dhcp_and_the_switch, *changes]:
        story.append(change.__name__)
        seconds = change()
        assert lan.meet_within(seconds, *shop.tills), (story, [till.do("status") for till in shop.tills])
        lan.pass_time(10, steps=10)  # second connections end, and the next change finds the shop at rest
    warnings = [line for till in shop.tills for line in till.warnings()]
    assert [line for line in warnings if not any(words in line for words in OF_AN_OUTAGE)] == []


@pytest.mark.soak(seconds=45)
@pytest.mark.parametrize("seed", range(scaled(5)))
def test_nodes_meet_in_time_after_each_change_of_their_network(lan, seed):
    tell_story(lan, seed, THIS_RELEASE)
