"""Pages: limited parts of long lists."""

from collections.abc import Callable
from typing import Any

import msgspec

from calliope import Sink, Source
from calliope.flow import Inlet
from replication.http_api.answers import encoded

PAGE_BYTES_MAX = 8 * 1024 * 1024
"""About how many bytes a page has at most, for any `limit`. The last element may exceed this size."""


async def page[T](
    name: str, source: Source[T], limit: int, shown: Callable[[T], object], place_of: Callable[[T], object]
) -> dict[str, Any]:
    """Return a page of elements, with "next": the place to continue after, or None on the last page.

    Args:
        name: the name of the field with the elements.
        source: yields the elements.
        limit: how many elements at most.
        shown: returns an element as plain data.
        place_of: returns the place of an element.
    """

    async def fill(inlet: Inlet[T]) -> dict[str, Any]:
        found: list[msgspec.Raw] = []
        byte_count = 0
        # `async for` would begin with one element, so a query could not know how many records to read.
        while chunk := await inlet.pull(limit):
            for element in chunk:
                found.append(msgspec.Raw(encoded(shown(element))))
                byte_count += len(found[-1])
                if len(found) == limit or byte_count >= PAGE_BYTES_MAX:
                    return {name: found, "next": place_of(element)}
        return {name: found, "next": None}

    return await source.take(limit).run_with(Sink(fill))
