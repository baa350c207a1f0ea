"""A part of the shop, and what it needs to run."""

from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path

from calliope import Journal, MicrosecondClock, system_clock
from calliope.flow import Clock, LoopClock
from examples.shop.http_interface import Endpoint


@dataclass(frozen=True)
class Surroundings:
    """What a part needs to run.

    Attributes:
        journal: the journal, which all parts share.
        directory: where each part stores its view, in a separate file.
        pay_within: how long a customer has to pay.
        wall_clock: decides when a deadline has passed.
        clock: measures pauses.
    """

    journal: Journal
    directory: Path
    pay_within: timedelta = timedelta(minutes=15)
    wall_clock: MicrosecondClock = field(default=system_clock)
    clock: Clock = field(default_factory=LoopClock)


@dataclass(frozen=True)
class Subsystem:
    """A running part of the shop.

    Attributes:
        title: its name in the OpenAPI document.
        endpoints: its routes for commands and queries.
    """

    title: str
    endpoints: tuple[Endpoint, ...]
