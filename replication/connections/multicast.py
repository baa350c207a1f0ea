"""`Multicast`: the sockets of multicast DNS. Zeroconf opens them, decodes packets, and answers questions for a service.

Requires asyncio, because zeroconf does.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Any

import anyio
from zeroconf import (  # type: ignore[attr-defined]  # its `__all__` lacks the classes of records
    DNSOutgoing,
    DNSPointer,
    DNSQuestion,
    DNSRecord,
    IPVersion,
    NamePartTooLongException,
    NotRunningException,
    RecordUpdate,
    RecordUpdateListener,
    ServiceInfo,
    Zeroconf,
)
from zeroconf.asyncio import AsyncZeroconf

from replication.connections.adapters import can_send
from replication.errors import ListenError

CACHED_RECORDS_MAX = 1024
"""After this many new records, the cache of zeroconf is emptied."""

_QUERY = 0
"""The flags in the header of a question."""

_log = logging.getLogger("replication.connections.discovery")

Hear = Callable[[Sequence[DNSRecord], Sequence[DNSRecord]], None]
"""Takes the records that one packet announces, and those that have ended."""


class Multicast(Zeroconf):
    """Multicast DNS on some interfaces of one IP version. Not every system has sockets for both versions at once."""

    def __init__(self, interfaces: Sequence[str]) -> None:
        super().__init__(list(interfaces), ip_version=IPVersion.V6Only if ":" in interfaces[0] else IPVersion.V4Only)
        self._sends_from = interfaces

    def ask(self, questions: Sequence[DNSQuestion], known_answers: Sequence[DNSPointer] = ()) -> None:
        """Send questions. The answers come by multicast, so they reach each node on this machine, and on the others."""
        out = DNSOutgoing(_QUERY)
        for question in questions:
            out.add_question(question)
        for answer in known_answers:
            out.add_answer_at_time(answer, 0)
        self.async_send(out)

    def async_send(self, out: DNSOutgoing, *where: Any, **named: Any) -> None:
        """Send a message, unless it would fail. Zeroconf sends its answers and announcements through this method."""
        # Zeroconf would log a traceback for an address that has just gone. Discovery is about to begin again.
        if not all(map(can_send, self._sends_from)):
            return
        try:
            super().async_send(out, *where, **named)
        except NamePartTooLongException:
            # A direct answer repeats the questions, whatever their names are. The event loop would log each error.
            _log.debug("a question with an invalid name is not answered")


class Listener(RecordUpdateListener):
    """Passes on the records of each packet, and keeps the cache of zeroconf small.

    That cache takes 10,000 records of up to 9 kB from any device. Once it is full of records with long lifetimes, it
    drops those of real peers at once, and reports them as ended. Only a goodbye needs the cache: zeroconf passes it on
    if the record is there. A missed goodbye leaves an address that is dialled in vain, as after a crash.
    """

    def __init__(self, zeroconf: Zeroconf, hear: Hear) -> None:
        self._cache = zeroconf.cache
        self._hear = hear
        self._new_count = 0

    def async_update_records(self, zc: Zeroconf, now: float, records: list[RecordUpdate]) -> None:
        """Receive the records of a packet, or those that have expired in the cache."""
        self._new_count += sum(update.old is None for update in records)
        live = [update.new for update in records if not update.new.is_expired(now)]
        ended = [update.new for update in records if update.new.is_expired(now)]
        self._hear(live, ended)

    def async_update_records_complete(self) -> None:
        """Empty the cache if it is due. Zeroconf has finished with the packet."""
        if self._new_count >= CACHED_RECORDS_MAX:
            self._new_count = 0
            for name in self._cache.names():
                self._cache.async_remove_records(self._cache.entries_with_name(name))


@asynccontextmanager
async def announcing(service: ServiceInfo, interfaces: Sequence[str], hear: Hear) -> AsyncIterator[Multicast]:
    """Announce a service on interfaces of one IP version, and receive there. Withdraw the service at the end.

    Raises:
        ListenError: the sockets cannot be opened.
    """
    try:
        multicast = Multicast(interfaces)
    except (OSError, RuntimeError) as error:  # RuntimeError: an IPv6 address has just gone
        raise ListenError(", ".join(interfaces), f"multicast is not possible there: {error}") from None
    try:
        multicast.async_add_listener(Listener(multicast, hear), None)
        announcements = await _register(multicast, service, interfaces)
        try:
            yield multicast
        finally:
            announcements.cancel()  # none may follow the goodbye
    finally:
        with anyio.CancelScope(shield=True):
            await AsyncZeroconf(zc=multicast).async_close()  # it says goodbye first


async def _register(multicast: Multicast, service: ServiceInfo, interfaces: Sequence[str]) -> asyncio.Future[None]:
    """Answer questions for a service from now on. Return the task that sends its first announcements."""
    try:
        # The name is random, so no other device has it, and RFC 6762, section 8.1, lets us skip the probes. Each probe
        # would make all nodes answer, and any device could end this node by claiming the name.
        return asyncio.ensure_future(await multicast.async_register_service(service, cooperating_responders=True))
    except NotRunningException:  # zeroconf waits nine seconds, and a laptop may fall asleep just then
        raise ListenError(", ".join(interfaces), "the sockets for multicast were not ready in time") from None
