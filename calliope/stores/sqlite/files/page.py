"""The pages of a journal file and their checksums.

A page consists of 4,088 bytes for SQLite, then eight bytes with their CRC-32, little-endian (the upper four are zero).
The CRC starts with the page's number, so a page at the wrong place is detected.

A page with zeros in place of the checksum is *unsealed*: another program moved it from the write-ahead log into the
database, or wrote a copy of the journal. `page_checksums.py` explains how this happens.
"""

from zlib import crc32

from calliope.errors import CorruptJournalError

PAGE_BYTES = 4096
RESERVED_BYTES = 8
CONTENT_BYTES = PAGE_BYTES - RESERVED_BYTES
SECTOR_BYTES = 512

NO_CHECKSUM = bytes(RESERVED_BYTES)

LOCK_PAGE = 1 + 2**30 // PAGE_BYTES
"""SQLite locks bytes of this page and never writes to it (https://sqlite.org/fileformat2.html#the_lock_byte_page)."""

FILE_HEADER_BYTES = 100
"""The first page contains the header of the file before its own content."""

_TREE_PAGES = (2, 5, 10, 13)
"""The first byte of pages of tables and indexes (https://sqlite.org/fileformat2.html#b_tree_pages)."""

TABLE_BRANCH, TABLE_LEAF = 5, 13
_HEADER_BYTES = {TABLE_BRANCH: 12, TABLE_LEAF: 8}
_FIRST_FREE_BLOCK, _RECORD_COUNT, _RECORDS_START, _FRAGMENT_BYTES = 1, 3, 5, 7  # offsets in the header of such a page
_POINTER_MAP_EVERY = CONTENT_BYTES // 5 + 1

CLEANED_FILE_BYTES_MAX = 128 * 2**30
"""The largest file whose pages `without_leftovers` may clean. Free pages and the rests of long records start with a
page number, which looks like the start of a table's page in a file of 320 GiB."""


def checksum(content: memoryview | bytes, page_number: int) -> bytes:
    """Return the checksum that follows the content of a page."""
    return crc32(content, page_number).to_bytes(RESERVED_BYTES, "little")


def is_sealed(page: bytes, page_number: int) -> bool:
    """Return whether a page matches its checksum."""
    return page[CONTENT_BYTES:] == checksum(memoryview(page)[:CONTENT_BYTES], page_number)


def sealed(data: bytes, offset: int) -> bytes:
    """Return the data to write at an offset of the file. A whole page gets its checksum."""
    if len(data) != PAGE_BYTES:
        return data
    content = data[:CONTENT_BYTES]
    return content + checksum(content, 1 + offset // PAGE_BYTES)


def check_page(page: bytes, page_number: int) -> None:
    """Check a page from the file.

    Raises:
        CorruptJournalError: the page does not match its checksum, or is incomplete.
    """
    if len(page) < PAGE_BYTES:
        raise CorruptJournalError(f"page {page_number} is cut off after {len(page)} bytes")
    if not is_sealed(page, page_number):
        raise CorruptJournalError(f"page {page_number} does not match its checksum")


def is_unsealed(page: bytes, page_number: int) -> bool:
    """Return whether a page has no checksum and shows no sign of a lost sector.

    A disk that loses the last sector of a page leaves zeros there too. SQLite fills the pages of tables and indexes
    from their end, so such a page is damaged if it ends in a sector of zeros, unless it is empty or its last
    records were removed. Other pages contain the rest of long records, which have their own checksums.
    """
    if page[CONTENT_BYTES:] != NO_CHECKSUM:
        return False
    if is_surely_unsealed(page, page_number):
        return True
    start = FILE_HEADER_BYTES if page_number == 1 else 0
    if page[start] in _TREE_PAGES:
        return not _number_at(page, start + _RECORD_COUNT) or _ends_in_free_space(page, start)
    return any(page)


def is_surely_unsealed(page: bytes, page_number: int) -> bool:
    """Return whether a page has content right up to its missing checksum. No damage looks like this."""
    return page[CONTENT_BYTES:] == NO_CHECKSUM and any(page[-SECTOR_BYTES:]) and not is_sealed(page, page_number)


def without_leftovers(page: bytes, page_number: int) -> bytes:
    """Return a page of a table with zeros in the unused space before its records, and any other page as it is.

    SQLite leaves copies of records there when it moves them, also with `secure_delete`. They would outlast a removal.
    """
    if len(page) != PAGE_BYTES or page[0] not in _HEADER_BYTES:
        return page
    if page[0] == TABLE_BRANCH and page_number % _POINTER_MAP_EVERY == 2:
        return page  # with `auto_vacuum` this is a pointer map, which can start with the same byte
    start, end = _HEADER_BYTES[page[0]] + 2 * _number_at(page, _RECORD_COUNT), _number_at(page, _RECORDS_START)
    if not start < end <= CONTENT_BYTES or page.startswith(bytes(end - start), start):
        return page
    return page[:start] + bytes(end - start) + page[end:]


def record_offsets(page: bytes, start: int) -> list[int]:
    """Return where the records of a table's page begin. `start` is the offset of the page's header."""
    first = start + _HEADER_BYTES[page[start]]
    return [_number_at(page, first + 2 * index) for index in range(_number_at(page, start + _RECORD_COUNT))]


def _ends_in_free_space(page: bytes, start: int) -> bool:
    """Return whether the last free block of a page covers its last sector, except for a few unused bytes."""
    block, following = 0, _number_at(page, start + _FIRST_FREE_BLOCK)
    while following > block:
        block, following = following, _number_at(page, following)
    end = block + _number_at(page, block + 2) + page[start + _FRAGMENT_BYTES]
    return 0 < block < PAGE_BYTES - SECTOR_BYTES and end >= CONTENT_BYTES


def _number_at(page: bytes, offset: int) -> int:
    return int.from_bytes(page[offset : offset + 2], "big")
