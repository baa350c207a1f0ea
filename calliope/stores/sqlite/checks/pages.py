"""Checks every page of a journal file against its checksum, and checks the write-ahead log."""

from collections.abc import Iterator
from contextlib import closing, suppress
from functools import cached_property
from time import sleep

import apsw

from calliope.errors import CorruptJournalError
from calliope.stores.sqlite.checks.damage import DAMAGES_MAX, Damage, span
from calliope.stores.sqlite.files.first_page import was_rewritten
from calliope.stores.sqlite.files.high_water_mark import Marked
from calliope.stores.sqlite.files.page import (
    LOCK_PAGE,
    PAGE_BYTES,
    check_page,
    is_sealed,
    is_surely_unsealed,
    is_unsealed,
)
from calliope.stores.sqlite.files.view import SqliteView
from calliope.stores.sqlite.schema import pages_of_other_tables

TORN_READS_MAX = 5
"""How often a page is read again because a writer may be writing it at that moment."""

TORN_READ_PAUSE_SECONDS = 0.005
"""How much longer each pause between these reads is than the one before."""


def damaged_pages(view: SqliteView) -> Iterator[Damage]:
    """Yield the damage in the pages of the file."""
    if view.file_rest_bytes:
        place = f"page {view.file_page_count + 1}"
        yield Damage(place, f"it is cut off after {view.file_rest_bytes} bytes")
    for pages in _missing(view):
        yield Damage(pages, f"missing: the database has {view.page_count} pages, the file {view.file_page_count}")
    yield from _mismatches(view)


def damaged_log(view: SqliteView, marked: Marked | None) -> Iterator[Damage]:
    """Yield the damage in the write-ahead log.

    A commit that was interrupted by a killed process or a power failure, or that is being written now, looks like a
    damaged one. If the mark belongs to this log and does not reach that commit, the commit was never acknowledged.
    """
    broken_at = view.log.broken_at
    if broken_at is None:
        return
    if broken_at == 0:
        yield Damage("write-ahead log", "its header is damaged, so everything in the log is lost")
    elif marked is None or marked.log_salts != view.log.salts or broken_at <= marked.log_frames:
        yield Damage("write-ahead log", f"frame {broken_at} is damaged, so everything committed from there on is lost")


def _missing(view: SqliteView) -> Iterator[str]:
    """Yield the ranges of pages that are neither in the file nor in the log. A damaged header may claim billions."""
    last = view.file_page_count
    for number in [*view.log.page_numbers, view.page_count + 1]:
        if number > last + 1:
            yield span("page", last + 1, number - 1)
        last = max(last, number)


def _mismatches(view: SqliteView) -> Iterator[Damage]:
    """Yield the pages that do not match their checksums, except those that another program wrote.

    If another program was the last to write the first page, it may have written any page. The checksums then say
    nothing, and the content of the pages is checked in other ways. Otherwise another program can only have moved pages
    without checksums into the file, and changed the pages of its own tables.
    """
    if was_rewritten(view.page_of_file(1)):
        return
    others = _LazyPages(view)
    in_doubt: list[Damage] | None = []
    for number in range(1, view.file_page_count + 1):
        page = view.page_of_file(number)
        if is_surely_unsealed(page, number):
            in_doubt = None  # no damage looks like this, so another program wrote to the file
            continue
        reason = None if number == LOCK_PAGE else _mismatch(view, number)
        if reason is None:
            continue
        if (not any(page) and (number in others.free or number in view.log)) or number in others.foreign:
            continue  # it was never written: one transaction took and freed it, or its content is still in the log
        if number in view.log:
            reason = f"{reason}; the write-ahead log has a newer copy, which is used when the journal is opened"
        damage = Damage(f"page {number}", reason)
        if not is_unsealed(page, number):
            yield damage
        elif in_doubt is not None and len(in_doubt) < DAMAGES_MAX:
            in_doubt.append(damage)
    yield from in_doubt or ()


def pages_with_old_checksums(view: SqliteView) -> Iterator[tuple[int, bytes]]:
    """Yield the number and the content of each page of the file that has an outdated checksum."""
    for number in range(1, view.file_page_count + 1):
        page = view.page_of_file(number)
        if any(page) and not is_sealed(page, number) and not is_unsealed(page, number):
            yield number, page


class _LazyPages:
    """Pages whose checksums do not count. They are looked up when the first mismatch is found."""

    def __init__(self, view: SqliteView) -> None:
        self._view = view

    @cached_property
    def free(self) -> set[int]:
        """The numbers of the free pages."""
        return free_pages(self._view)

    @cached_property
    def foreign(self) -> set[int]:
        """The numbers of the pages that belong to tables of other programs."""
        with suppress(apsw.Error), closing(self._view.connect()) as connection:
            return set(pages_of_other_tables(connection))
        return set()


def _mismatch(view: SqliteView, number: int) -> str | None:
    """Return what is wrong with a page of the file. Read it several times, because a writer may be writing it."""
    reason = None
    for attempt in range(TORN_READS_MAX if number in view.log else 1):
        sleep(attempt * TORN_READ_PAUSE_SECONDS)
        try:
            check_page(view.page_of_file(number), number)
        except CorruptJournalError as error:
            reason = error.detail.removeprefix(f"page {number} ")
        else:
            return None
    return reason


def free_pages(view: SqliteView) -> set[int]:
    """Return the numbers of the free pages (https://sqlite.org/fileformat2.html#the_freelist)."""
    found: set[int] = set()
    trunk = _number_at(view.page(1), 32)
    while trunk and trunk not in found and trunk <= view.page_count:
        page = view.page(trunk)
        leaf_count = min(_number_at(page, 4), PAGE_BYTES // 4 - 2)
        found.add(trunk)
        found.update(_number_at(page, 8 + 4 * place) for place in range(leaf_count))
        trunk = _number_at(page, 0)
    return found


def _number_at(page: bytes, offset: int) -> int:
    return int.from_bytes(page[offset : offset + 4], "big")
