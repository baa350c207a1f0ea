"""Prepares the keys of personal data when a journal opens."""

from collections.abc import Callable
from contextlib import suppress

from calliope.errors import JournalError
from calliope.personal.forgetting import Erasures, KeysDestroyed
from calliope.personal.keyring import Keyring
from calliope.runtime.instants import MicrosecondClock
from calliope.runtime.threads import run_in_thread
from calliope.shared_keys.forgotten import Forgotten
from calliope.shared_keys.keyless import KeylessPeople
from calliope.shared_keys.shared_keys import SharedKeys
from calliope.shared_keys.stream import KeyStream
from calliope.shared_keys.writing import WritingKeys
from calliope.stores.restoring import note_place
from calliope.stores.store import Store
from calliope.streams.codecs import Codecs
from calliope.streams.event_stream import EventStream


async def open_keys(
    keyring: Keyring,
    store: Store,
    codecs: Codecs,
    clock: MicrosecondClock,
    event_stream: Callable[[str, type[KeysDestroyed]], EventStream[KeysDestroyed]],
    node_id: str,
) -> tuple[Erasures, SharedKeys | None]:
    """Open the keyring and complete interrupted erasures. There are shared keys if the store can be a replica."""
    keyring.setbacks = store.tail.setbacks
    await run_in_thread(keyring.open)
    erasures = Erasures(keyring, Forgotten(store, lambda stream_id: event_stream(stream_id, KeysDestroyed)))
    await erasures.heed()
    with suppress(JournalError):  # the journal must open on a full disk too; its first view tries again
        await note_place(store, clock())  # so that `remains_of` knows of the restore of a dump from before that view
    shared = None
    if store.can_replicate:
        shared = keyring.arrivals = SharedKeys(erasures, KeyStream(store, clock))
        codecs.sharing = WritingKeys(shared)
        await shared.catch_up()
        await shared.enrol(node_id)
    keyring.forgotten_among = KeylessPeople(erasures, shared).among
    await run_in_thread(keyring.begin, frozenset(erasures.recorded))
    return erasures, shared
