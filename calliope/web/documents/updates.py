"""Merges and compacts Yjs updates with pycrdt. Values keep their bytes.

A `Doc` of pycrdt 0.14 loses letters if it receives updates out of order. So no `Doc` lives on: updates are merged
first, and a new `Doc` receives them as one.

Pass stored updates as they are, not their merge: their outlines are known already.
"""

import re
from collections.abc import Callable, Sequence
from functools import wraps
from itertools import pairwise
from typing import Any

from calliope.runtime.extras import MissingExtraError
from calliope.runtime.threads import run_in_thread
from calliope.web.documents.encoding import Reader, block, clocks_in, encoded_vector, number
from calliope.web.documents.errors import DamagedError
from calliope.web.documents.outlines import outlined
from calliope.web.documents.stand_ins import StandIns
from calliope.web.documents.surrogates import with_halves_replaced

try:
    from pycrdt import Doc, get_update, merge_updates
except ModuleNotFoundError as error:
    message = "documents need pycrdt; install it with: pip install 'calliope-streams[documents]'"
    raise MissingExtraError(message, name=error.name) from error


EMPTY = b"\0\0"
"""The update that changes nothing."""

_THREAD_BYTES_MIN = 16 * 1024
_JSON_TOKEN = re.compile(rb'"(?:[^"\\]++|\\.)*+"|[-+.eE\d]+')
_ESCAPE = re.compile(rb"\\ud[89ab]..\\ud[c-f]..|(\\ud[89a-f]..)|\\.", re.IGNORECASE)


async def computed[T](updates: Sequence[bytes], function: Callable[[], T]) -> T:
    """Return the result of a function that reads some updates. It runs in a thread if they are large."""
    return await run_in_thread(function) if sum(map(len, updates)) >= _THREAD_BYTES_MIN else function()


def is_panic(error: BaseException) -> bool:
    """Return whether an error is a panic of pycrdt's Rust code, whose class cannot be imported."""
    return type(error).__name__ == "PanicException"


def guarded[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Make a function raise `DamagedError` if pycrdt fails. A panic of its Rust code is not an `Exception`."""

    @wraps(function)
    def call(*arguments: P.args, **named: P.kwargs) -> T:
        try:
            return function(*arguments, **named)
        except BaseException as error:
            if not isinstance(error, ValueError | RuntimeError) and not is_panic(error):
                raise
            reason = str(error)
        raise DamagedError(f"pycrdt cannot process it: {reason:.200}")

    return call


@guarded
def admitted(update: bytes) -> bytes:
    """Return an update from outside as it can be stored. Raise `DamagedError` unless Yjs and pycrdt can read it."""
    pieces, copied = list[bytes](), 0
    for form, start, stop in outlined(update).values:
        if form == "json":
            pieces += [update[copied:start], block(_JSON_TOKEN.sub(_readable, Reader(update, start).block()))]
            copied = stop
    update = b"".join([*pieces, update[copied:]])
    merge_updates(update, EMPTY)
    return update


def check_fit(stored: Sequence[bytes], update: bytes) -> None:
    """Raise `DamagedError` if an update would make a document unreadable. This loads the document."""
    if not _loads([*stored, update]) and _loads(stored):
        raise DamagedError("its items do not fit into the document")


def merged(updates: Sequence[bytes]) -> bytes:
    """Return one update with the effect of all."""
    return updates[0] if len(updates) == 1 else missing(updates, b"\0")


@guarded
def missing(updates: Sequence[bytes], state_vector: bytes) -> bytes:
    """Return what a client with a state vector lacks of some updates. This includes all deletions."""
    clocks, sections, deletions = clocks_in(state_vector), dict[int, list[tuple[range, int, bytes]]](), list[bytes]()
    for update in updates:
        outline = outlined(update)
        if outline.deletions_index < len(update) - 1:
            deletions.append(b"\0" + update[outline.deletions_index :])
        for client, (count, place) in outline.sections.items():
            if outline.clocks[client].stop > clocks.get(client, 0):
                sections.setdefault(client, []).append((outline.clocks[client], count, update[place]))
    joined = [_joined(client, sections[client], clocks.get(client, 0)) for client in sorted(sections, reverse=True)]
    return b"".join([number(len(joined) - joined.count(b"")), *joined, _merged(deletions)[1:]])


@guarded
def load(doc: Doc[Any], updates: Sequence[bytes]) -> None:
    """Give an empty `Doc` the content of some updates."""
    Doc.apply_update(doc, _merged(with_halves_replaced(updates)))


def doc_of(*updates: bytes) -> Doc[Any]:
    """Return a new `Doc` with the content of some updates."""
    doc = Doc[Any]()
    load(doc, updates)
    return doc


@guarded
def compacted(*updates: bytes) -> bytes:
    """Return one update without the content that some updates delete. What waits for a missing update stays."""
    stand_ins, doc = StandIns(), Doc[Any]()
    update = _merged([stand_ins.hide(each) for each in with_halves_replaced(updates)])
    try:
        guarded(doc.apply_update)(update)
    except DamagedError:  # Yjs can still read some of these
        return merged(updates)
    return stand_ins.reveal(merge_updates(doc.get_update(), get_update(update, doc.get_state())))


def _readable(match: re.Match[bytes]) -> bytes:
    """Rewrite a text or a number in a format or an embed if pycrdt would refuse it.

    Half a character becomes U+FFFD, as Yjs does it in all other values. A number keeps its value.
    """
    if (token := match[0]).isdigit() and len(token) <= 20 and 2**63 <= int(token) < 2**64:
        return token + b".0"
    return _ESCAPE.sub(lambda escape: rb"\ufffd" if escape[1] else escape[0], token)


def _loads(updates: Sequence[bytes]) -> bool:
    try:
        doc_of(*updates)
    except DamagedError:
        return False
    return True


def _joined(client: int, sections: list[tuple[range, int, bytes]], clock: int) -> bytes:
    """Return one section with the items of a client from a clock on. Adjacent sections are only copied."""
    sections.sort(key=lambda each: each[0].start)
    spans, counts, items = zip(*sections, strict=True)
    if spans[0].start >= clock and all(first.stop == second.start for first, second in pairwise(spans)):
        return b"".join([number(sum(counts)), number(client), number(spans[0].start), *items])
    stand_ins = StandIns()
    updates = [
        b"\1%b%b%b%b\0" % (number(count), number(client), number(span.start), data) for span, count, data in sections
    ]
    update = _merged([stand_ins.hide(each) for each in updates])
    return stand_ins.reveal(get_update(update, encoded_vector({client: clock})))[1:-1]


def _merged(updates: Sequence[bytes]) -> bytes:
    """Merge with pycrdt, which changes values."""
    if len(updates) > 16:  # one merge of many updates takes quadratic time
        first = len(updates) // 2 if 2 * len(updates[0]) < sum(map(len, updates)) else 1  # read a large state once
        return merge_updates(_merged(updates[:first]), _merged(updates[first:]))
    return updates[0] if len(updates) == 1 else merge_updates(EMPTY, *updates)
