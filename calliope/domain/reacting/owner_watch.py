"""`OwnerWatch`: tells from its worker note (`workers.py`) whether the owner of some work is lost.

An owner renews its note every `LOOK_SECONDS` while its work is slow. It counts as lost

* at once if it has no note, because it has stopped, or if its program is known to have ended;
* otherwise when its note has stayed the same for `SILENT_LOOKS` looks. Counting looks compares no clocks of two hosts,
  and does not count the time in which the watcher itself was suspended or could not reach the journal. Between
  these looks the watcher renews its own note, so that a stall of the journal does not count (`silence.py`).
"""

from collections.abc import Awaitable
from datetime import datetime
from typing import Literal

from calliope.domain.reacting.outages import is_journal_away
from calliope.domain.reacting.silence import Silence

LOOK_SECONDS = 1
"""How often the owner of slow work renews its note, and how often the other workers read it."""

SILENT_LOOKS = 5
"""After so many looks that find the same note, its owner counts as lost."""

type Renewal = datetime | Literal["ended", "unknown"]
"""What a look has found: when the owner last renewed its note, that it has ended, or nothing because of an outage."""


async def renewal_of(last_renewal: Awaitable[datetime | None]) -> Renewal:
    """Return what a read of the owner's note finds."""
    try:
        return await last_renewal or "ended"
    except Exception as error:
        if not is_journal_away(error):
            raise
        return "unknown"  # the owner cannot renew its note either


class OwnerWatch:
    """What the looks at one owner have found.

    Attributes:
        looks: how many have followed the first.
        silence: measured in looks. The watcher adds its own renewals to it.
    """

    def __init__(self, renewal: Renewal) -> None:
        self.looks = 0
        self.silence = Silence(renewal, 0)

    def note(self, renewal: Renewal) -> None:
        """Note what a further look has found."""
        self.looks += 1
        if renewal == "unknown":
            self.silence = Silence(renewal, self.looks)
        self.silence.see(renewal, self.looks)

    @property
    def is_owner_silent(self) -> bool:
        """Whether the last look has found the same as the one before."""
        return self.looks > self.silence.since

    @property
    def is_owner_lost(self) -> bool:
        """Whether another worker should take over."""
        return self.silence.sign == "ended" or self.silence.exceeds(SILENT_LOOKS - 1, self.looks)
