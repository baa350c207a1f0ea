"""`WriteQueue`: keeps the turns of a hub's event loop short while spaces open.

An opening takes over a hundred turns, and a write only a few. If each turn served all writers, a space would open the
later the more devices write. So meanwhile they take turns.

That gives writes the lowest priority, also below all timers. Without a limit on their wait, a hub that lacks CPU time
would do little but upkeep, and its devices would send their entries again and again.
"""

import asyncio
from collections import deque
from math import inf
from time import process_time

TURNS = 3
"""How many turns of the event loop lie between two writers."""

WAIT_SECONDS_MAX = 2.0
"""How long a writer waits for its turn. By default a write times out, and is sent again, after five seconds.

It is CPU time. On a small share of a core, all writers would always be overdue by the clock, and no space would open.
"""

GIVING_WAY_SECONDS = 5.0
"""For how long writers take turns after a device has arrived, or a space was seen opening."""


class WriteQueue:
    """Admits one writer at a time, for a while after `give_way`. Otherwise none waits."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._gives_way_until = -inf
        self._waiting: deque[tuple[float, object, asyncio.Event]] = deque()
        self._admitted: set[object] = set()

    def give_way(self) -> None:
        """Let the writers take turns from now on."""
        self._gives_way_until = self._loop.time() + GIVING_WAY_SECONDS

    async def wait_for_turn(self, writer: object) -> None:
        """Wait until a writer may pass on a message. All that have arrived share its turn, and so one commit."""
        if self._loop.time() >= self._gives_way_until or writer in self._admitted:
            return
        if self._admitted:
            self._waiting.append((process_time() + WAIT_SECONDS_MAX, writer, turn := asyncio.Event()))
            await turn.wait()
        else:
            self._admitted.add(writer)
            self._admit_after(TURNS)

    def _admit_after(self, turns: int) -> None:
        if turns:
            self._loop.call_soon(self._admit_after, turns - 1)
            return
        self._admitted.clear()
        while self._waiting and (not self._admitted or self._waiting[0][0] <= process_time()):
            _, writer, turn = self._waiting.popleft()
            self._admitted.add(writer)
            turn.set()
        if self._admitted:
            self._admit_after(TURNS)
