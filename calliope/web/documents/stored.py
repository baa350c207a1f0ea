"""`StoredDocuments`: how Python reads, changes, restores and deletes documents."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

from calliope.limits import checked_text
from calliope.web.documents.checking import outline_of
from calliope.web.documents.document import (
    CONTENT,
    DOCUMENT_BYTES_MAX,
    NAME_BYTES_MAX,
    Document,
    Version,
    Versioning,
    check_room,
    content_of,
)
from calliope.web.documents.errors import TooLargeError
from calliope.web.documents.restoring import way_back
from calliope.web.documents.shelf import Entry, Shelf
from calliope.web.documents.updates import doc_of, merged

# isort: split
from pycrdt import Doc  # `updates` names the extra


class StoredDocuments:
    """The documents of a journal or of a node.

    A name is 1 to 256 bytes in UTF-8, without NUL; other names raise `ValueError`. A document that was never changed is
    empty. A deleted one raises `DocumentDeletedError`.
    """

    def __init__(self, shelf: Callable[[], Shelf], versioning: Versioning) -> None:
        self._shelf = shelf
        self._versioning = versioning

    async def read(self, name: str, version: Version | str | None = None) -> Doc[Any]:
        """Return a copy of a document, or of one of its versions. Changes to the copy are not stored.

        Raises:
            DocumentError: there is no such version.
        """
        document = self._document(name)
        return doc_of(content_of(await document.entries()) if version is None else await document.content_at(version))

    @asynccontextmanager
    async def edit(self, name: str) -> AsyncIterator[Doc[Any]]:
        """Yield a copy of a document, and store the changes to it durably when the block ends without an error.

        The changes merge with those that others make meanwhile, and open editors show them.

        Raises:
            DocumentError: the document would be too large; nothing was changed.
        """
        document, updates = self._document(name), list[bytes]()
        entries = await document.entries()
        doc = doc_of(content_of(entries))
        subscription = doc.observe(lambda event: updates.append(event.update))
        try:
            yield doc
        finally:
            doc.unobserve(subscription)
        if updates:
            await _change(document, merged(updates), await document.entries(entries))

    async def names(self, prefix: str = "") -> list[str]:
        """Return the sorted names of the documents that begin with a prefix."""
        if prefix != "":
            checked_text("prefix", prefix, NAME_BYTES_MAX)
        return [each.removeprefix(CONTENT) for each in await self._shelf().names(CONTENT + prefix)]

    async def versions(self, name: str) -> list[Version]:
        """Return the saved and the automatic versions of a document, the newest first."""
        return list(await self._document(name).versions())

    async def save_version(self, name: str, label: str) -> Version:
        """Save the present content as a version that stays until the document is deleted."""
        return await self._document(name).save_version(label)

    async def restore(self, name: str, version: Version | str) -> None:
        """Give a document the content of a version, by a new change that open editors follow.

        The content before it becomes an automatic version. Changes that others make meanwhile stay.

        Raises:
            DocumentError: there is no such version, or the result would differ from it; nothing was changed.
        """
        document = self._document(name)
        content = await document.content_at(version)
        if entries := await document.entries():
            update = way_back(content_of(entries), content)
            await document.keep_version(entries)
            await _change(document, update, entries)

    async def delete(self, name: str) -> bool:
        """Delete a document with its versions and presence, and disconnect its editors. Return whether it existed.

        The name cannot be used again. After an error or a kill, call again to complete the deletion.
        """
        return await self._document(name).delete()

    def _document(self, name: str) -> Document:
        return Document(self._shelf(), name, self._versioning)


async def _change(document: Document, update: bytes, entries: list[Entry]) -> None:
    if len(update) > 4 * DOCUMENT_BYTES_MAX:  # what it deletes may make it smaller, but reading it would take long
        raise TooLargeError(f"a document may have at most {DOCUMENT_BYTES_MAX} bytes; this change has {len(update)}")
    outline_of(update)  # raises for a value that editors could not read
    check_room(entries, update)
    await document.change(update, entries)
    await document.compact_if_due(await document.entries(entries))
