"""`ServerMark`: the mark in memory for a journal on a server, which nodes on several hosts can use in turn.

A mark counts only what nodes on its own host have sent. So it can vouch for a log only if no other host ever continues
that log. The journal therefore says which log is *tied* to a host. Any other host begins a new log, and so does this
one after a reboot. A log that is not tied continues on any host when all members confirm it.

A node ties only a new log, and only if the previous start was on its host too. So in containers, whose memory is new at
each start, no log is tied. And tying costs at most one more log for each log that was begun anyway.
"""

from typing import Self

from replication.restarts.sent_mark import SentMark

SERVER_SEAL = b"server"
"""Takes the place of the token of a start. No token is needed, because only this host continues a tied log."""

TIED = b"tied to a host: "
"""The fact of a marked start is this and a log id, if the mark is in memory."""

ANY_LOG = "~"


class ServerMark:
    """What this host remembers of a journal on a server.

    Args:
        sent: how much of which log was sent.
        visit: shows that a node has started here, whichever log it wrote.
    """

    def __init__(self, sent: SentMark, visit: SentMark) -> None:
        self.sent = sent
        self.has_run_here = visit.is_reached(SERVER_SEAL, ANY_LOG, 0)
        visit.begin(SERVER_SEAL, ANY_LOG, 0)
        visit.close()

    @classmethod
    def of(cls, journal: str) -> Self | None:
        """Return the mark of the journal with this id and address; None if this system cannot keep one."""
        sent = SentMark.named(journal)
        visit = None if sent is None else SentMark.named(f"visit {journal}")
        if sent is not None and visit is None:
            sent.close()
        return None if sent is None or visit is None else cls(sent, visit)


def tie_of(log_id: str) -> bytes:
    """Return the fact that says that a log is tied to a host."""
    return TIED + log_id.encode()
