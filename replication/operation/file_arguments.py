"""Checks and reads the arguments of `Files` and `SharedFiles`."""

import io
import os
from collections.abc import AsyncGenerator, AsyncIterable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from inspect import iscoroutinefunction
from pathlib import Path
from typing import IO, Any

from anyio import CapacityLimiter

from calliope.runtime.threads import run_in_thread
from replication.engine.files.file import FILE_BYTES_MAX, File, checked_file

type Content = bytes | bytearray | memoryview | str | os.PathLike[str] | IO[bytes] | AsyncIterable[bytes]

_BLOCK_BYTES = 2**20


@contextmanager
def opened(source: Any, name: str | None) -> Iterator[tuple[Any, str]]:
    """Provide the source of `add` as a stream or an async iterable, and the name of its file."""
    if not isinstance(name, str | None):
        raise TypeError(f"name must be a text or None, not {name!r:.100}")
    with ExitStack() as stack:
        if isinstance(source, str | os.PathLike):
            name = Path(source).name if name is None else name
            source = stack.enter_context(io.FileIO(source))
        elif isinstance(source, bytes | bytearray | memoryview):
            source = io.BytesIO(source)
        elif isinstance(source, io.TextIOBase) or not (hasattr(source, "read") or isinstance(source, AsyncIterable)):
            raise TypeError(f"source must be bytes, a path, a binary stream or an async iterable, not {source!r:.100}")
        check_size(known_size(source))
        yield source, name or ""


def check_size(size: int) -> None:
    """Raise `ValueError` if a file is too large."""
    if size > FILE_BYTES_MAX:
        raise ValueError(f"a file must have at most {FILE_BYTES_MAX:,} bytes, not {size:,}; nothing was added")


def known_size(source: Any) -> int:
    """Return how many bytes a stream has left, if it can say that without reading them; otherwise 0."""
    if not isinstance(source, io.FileIO | io.BytesIO | io.BufferedReader | io.BufferedRandom) or not source.seekable():
        return 0
    start, end = source.tell(), source.seek(0, os.SEEK_END)
    return end - source.seek(start)


async def blocks_of(source: Any) -> AsyncGenerator[bytes]:
    """Yield the bytes of an opened source, at most 1 MiB at a time."""
    if hasattr(source, "read"):  # first, because iterating over a stream gives lines of any length
        read = source.read
        if not iscoroutinefunction(read):
            read = partial(run_in_thread, read, limiter=CapacityLimiter(1))  # an upload may wait for its client
        while block := await read(_BLOCK_BYTES):
            yield _checked_block(block)
    else:
        async for block in source:
            for start in range(0, len(_checked_block(block)), _BLOCK_BYTES):
                yield block[start : start + _BLOCK_BYTES]


def _checked_block(block: bytes) -> bytes:
    if not isinstance(block, bytes | bytearray):
        raise TypeError(f"source must give bytes, not {block!r:.100}; nothing was added")
    return block


def checked_ids(files: Iterable[File]) -> set[str]:
    """Return the ids of some files, or raise `TypeError`."""
    if not isinstance(files, Iterable):
        raise TypeError(f"files must be a list of Files, not {files!r:.100}")
    return {checked_file(file).id for file in files}
