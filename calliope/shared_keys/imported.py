"""The shared keys of events that were exported from a replica and imported into this journal.

An import makes every stream a plain one. The key store does not know whose these keys are, so `forget` looks them
up in the imported copy of `calliope:keys`.
"""

from collections.abc import Container

from calliope.shared_keys.events import KeysMade, KeysSent
from calliope.shared_keys.stream import IMPORTED, KeyStream


async def imported_keys(stream: KeyStream, people: Container[bytes]) -> tuple[dict[bytes, bytes], set[bytes]]:
    """Return the ids of these people's keys, each with its person, and the receivers that were sent one of them."""
    keys: dict[bytes, bytes] = {}
    receivers: set[bytes] = set()
    async for events, _ in stream.pages(0, IMPORTED):
        for event in events:
            if isinstance(event, KeysMade):
                keys.update({key.id: key.person for key in event.keys if key.person in people})
            elif isinstance(event, KeysSent) and keys.keys() & event.keys:
                receivers.add(event.receiver)
    return keys, receivers
