"""Yjs documents that people edit together in their browsers. This needs the extra `documents`.

documents.py    `Documents`: the ASGI endpoint; start here
stored.py       `StoredDocuments`: how Python reads, changes, restores and deletes documents
connection.py   one client, over any kind of WebSocket
outbox.py       what waits for one client; pieces.py divides large updates for slow links
rooms.py        the clients of one document in one process
presence.py     the cursors and names of those clients
document.py     one document on a shelf: its changes, compaction, versions and deletion
shelf.py        what must keep the entries of documents; journal_shelf.py keeps them in streams
updates.py      all uses of pycrdt on updates; restoring.py makes the update that leads back to a version
stand_ins.py    hides the values that pycrdt would change; surrogates.py makes it treat half an emoji as Yjs does
editing/        the copies that Python reads and changes
inventory.py    which items and deletions a document has; outlines.py remembers what recent updates contain
messages.py     the messages of y-websocket; checking.py refuses damaged updates; encoding.py has numbers and texts
"""

from calliope.web.documents.document import Version
from calliope.web.documents.documents import Documents
from calliope.web.documents.errors import DocumentDeletedError, DocumentError

__all__ = ["DocumentDeletedError", "DocumentError", "Documents", "Version"]
