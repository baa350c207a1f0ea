"""`SubjectLists`: lists the subjects of a JetStream stream, also behind a leaf node.

A server lists up to 100,000 subjects in one answer, whatever its size. A leaf node that gets an answer above its
`max_payload` drops its link, for all its clients. A request cannot limit the list: it can only skip the beginning.

So behind a leaf node, longer and longer ends of the list show whether all of it fits. If it does not, the subjects are
taken from the messages themselves, which arrive one by one. That is slow, so the result is kept: the next page of the
same list reads only newer messages. A consumer could deliver less, but restricted users may not create one.
"""

import json
from dataclasses import dataclass

from calliope.runtime.recent import Recent
from calliope.stores.nats.client.sizes import ANSWER_OVERHEAD_BYTES
from calliope.stores.nats.log import ANSWER_MESSAGES_MAX, NatsLog
from calliope.stores.nats.mark import Place, end_of, holds
from calliope.stores.nats.stream_info import StreamInfo, stream_info
from calliope.stores.nats.streams import subjects_of

LISTS_KEPT_MAX = 8
"""The maximum number of long lists that are kept; the others are read again."""

_ANSWER_SUBJECTS = 100_000
"""The most subjects that a server puts into one answer (`JSMaxSubjectDetails`)."""

_LONGEST_BYTES = 3_500
"""More than any subject needs in an answer. JSON can take six bytes for each of an id's 512."""

_USUAL_BYTES = 256
"""The least size to expect of a subject that is not known yet. The longest size would need hundreds of steps."""

_FULL = 0.9
"""A list that would fill more than this share of an answer does not count as fitting. The last steps would be tiny."""


@dataclass(frozen=True, slots=True)
class _Scanned:
    """The subjects of all matching messages up to a place, and perhaps of later ones."""

    through: Place
    subjects: frozenset[str]


_NOTHING = _Scanned(Place(), frozenset())


class SubjectLists:
    """Lists subjects. Used in the store's thread.

    Args:
        log: the JetStream stream.
    """

    def __init__(self, log: NatsLog) -> None:
        self._log = log
        self._kept: Recent[str, _Scanned] = Recent(LISTS_KEPT_MAX)

    async def matching(self, subject: str) -> list[str]:
        """Return all subjects with messages that match a filter, sorted.

        Raises:
            StorageError: the server rejected a request.
            CorruptJournalError: the list is too long for a leaf node, and one of its messages is damaged.
        """
        log = self._log
        if log.connection.sizes.is_behind_leaf:
            info = await log.info(subject)
            if (found := await self._updated(subject, info)) is not None:
                return found
            if not await self._fits(subject, info.total):
                return (await self._scan(subject, info, _NOTHING))[0]
        return await subjects_of(log.connection, log.stream, subject)

    async def _updated(self, subject: str, info: StreamInfo) -> list[str] | None:
        """Return a kept list with its new subjects. None: none is kept, or the server has since lost some subjects."""
        kept = self._kept.get(subject)
        if kept is not None and await holds(self._log, info.state, kept.through):
            found, later = await self._scan(subject, info, kept)
            if len(found) - later <= info.total <= len(found):
                return found
        self._kept.pop(subject, None)
        return None

    async def _fits(self, subject: str, total: int) -> bool:
        """Return whether the server's answer with a list of `total` subjects fits into `max_payload`."""
        connection = self._log.connection
        room, wanted = connection.sizes.max_payload - ANSWER_OVERHEAD_BYTES, min(total, _ANSWER_SUBJECTS)
        count, step = 0, room // _LONGEST_BYTES
        while count + step < wanted:
            if step <= 0:
                return False
            count += step
            end = (await stream_info(connection, self._log.stream, subject, total - count)).state.subjects or {}
            size = _size_in_answer(end)
            if size * wanted > _FULL * room * count:
                return False
            longest = max([len(each.encode()) for each in end], default=0)
            step = (room - size) // max(_USUAL_BYTES, 2 * longest, 2 * size // count)
        return True

    async def _scan(self, subject: str, info: StreamInfo, kept: _Scanned) -> tuple[list[str], int]:
        """Add the subjects of newer messages to a list, and keep it. Return it, and how many are newer than `info`."""
        found, later = set(kept.subjects), 0
        sequence, left = kept.through.sequence, 1
        while left:
            messages, left = await self._log.read(subject, sequence + 1, ANSWER_MESSAGES_MAX)
            for raw in messages:
                sequence = raw.sequence
                later += sequence > info.state.last_seq and raw.subject not in found
                found.add(raw.subject)
        self._kept[subject] = _Scanned(end_of(info.state), frozenset(found))
        return sorted(found), later


def _size_in_answer(subjects: dict[str, int]) -> int:
    text = json.dumps(subjects, ensure_ascii=False, separators=(",", ":"))
    return len(text.encode()) + 5 * (text.count("<") + text.count("&"))  # the server writes each as \u00XX
