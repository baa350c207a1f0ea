"""Inserts and deletes many records, in chunks that each share one commit."""

import zlib
from collections.abc import AsyncGenerator, AsyncIterable, Iterable, Mapping, Sequence
from contextlib import aclosing
from typing import Any

import msgspec

from calliope.errors import shortened
from calliope.flow.operators.pace import give_way
from replication.records.backend import RecordChange
from replication.records.errors import RecordExistsError
from replication.records.record_keys import NewRecord, RecordKeys

CHUNK_RECORDS_MAX = 128
"""How many records share a commit. No other task runs while they are prepared."""

CHUNK_BYTES_MAX = 128 * 1024
"""About how much JSON shares a commit."""

_decode_chunk = msgspec.json.Decoder(NewRecord).decode_lines


async def insert_list(keys: RecordKeys[Any], records: Sequence[Any]) -> list[str]:
    """Check all records, and then store them; see `Collection.insert`."""
    chunks = [zlib.compress(chunk, 1) async for chunk in _checked_chunks(keys, [*records])]
    ids: list[str] = []
    try:
        for chunk in chunks:
            ids += await _insert(keys, zlib.decompress(chunk), skip_existing=False)
    except Exception as error:
        _report(error, f"{len(ids)} of the {len(records)} records were stored")
        raise
    return ids


async def insert_rows(keys: RecordKeys[Any], rows: Iterable[Any] | AsyncIterable[Any], *, skip_existing: bool) -> int:
    """Check and store one chunk after another; see `Collection.insert_many`."""
    count = 0
    try:
        async with aclosing(_checked_chunks(keys, rows.items() if isinstance(rows, Mapping) else rows)) as chunks:
            async for chunk in chunks:
                count += len(await _insert(keys, chunk, skip_existing=skip_existing))
    except Exception as error:
        _report(error, f"{count} records were stored. If they have ids, repeat the import with skip_existing=True")
        raise
    return count


async def delete_all(keys: RecordKeys[Any], ids: Iterable[str]) -> None:
    """Check all ids, and then delete their records."""
    names = [*map(keys.key, ids)]
    for start in range(0, len(names), CHUNK_RECORDS_MAX):
        await keys.store(dict.fromkeys(names[start : start + CHUNK_RECORDS_MAX], RecordChange("delete")), in_bulk=True)
        await give_way()


def _report(error: Exception, progress: str) -> None:
    """Let an error say what was stored before it. "Nothing" is true only of its own chunk."""
    if (nothing := "nothing was written") in str(error):
        error.args = (str(error).replace(nothing, progress),)
    else:
        error.add_note(progress)


async def _checked_chunks(keys: RecordKeys[Any], rows: Iterable[Any] | AsyncIterable[Any]) -> AsyncGenerator[bytes]:
    """Yield lines of JSON, one `NewRecord` in each. The garbage collector need not visit bytes."""
    chunk, number = bytearray(), 0
    async with aclosing(_each(rows)) as each:
        async for row in each:
            number += 1
            chunk += _checked_line(keys, row, number)
            if number % CHUNK_RECORDS_MAX == 0 or len(chunk) > CHUNK_BYTES_MAX:
                await give_way()  # or one turn of the event loop would both check and prepare the chunk
                yield bytes(chunk)
                chunk.clear()
    if chunk:
        yield bytes(chunk)


def _checked_line(keys: RecordKeys[Any], row: Any, number: int) -> bytes:
    record_id, record = row if isinstance(row, tuple) and len(row) == 2 else (None, row)
    try:
        return msgspec.json.encode(keys.checked_new(record, record_id)) + b"\n"
    except (TypeError, ValueError) as error:
        own_id = getattr(record, "id", None) if record_id is None else record_id
        error.args = (f"record number {number}{f' with the id {shortened(own_id)}' if own_id else ''}: {error}",)
        raise


async def _each(rows: Iterable[Any] | AsyncIterable[Any]) -> AsyncGenerator[Any]:
    if isinstance(rows, AsyncIterable):
        async for row in rows:
            yield row
    else:
        for row in rows:
            yield row


async def _insert(keys: RecordKeys[Any], chunk: bytes, *, skip_existing: bool) -> list[str]:
    """Store a chunk, all or nothing, and return the ids that were new."""
    changes: dict[str, RecordChange] = {}
    for new in _decode_chunk(chunk):
        if (key := keys.key(new.id)) not in changes:
            changes[key] = keys.insertion(new, "insert if missing" if skip_existing else "insert")
        elif not skip_existing:
            raise RecordExistsError(keys.name, new.id)
    return [key.partition("/")[2] for key in await keys.store(changes, in_bulk=True)]
