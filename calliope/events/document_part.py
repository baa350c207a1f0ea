"""`DocumentPart`: the event in the streams of `calliope.web.documents`.

It is defined here so that every reader of a journal knows it, also without the extra `documents`.
"""

from dataclasses import dataclass

from calliope.event import event


@event("calliope.document")
@dataclass(frozen=True)
class DocumentPart:
    """An entry of a document, or a part of a large one. One request stores all parts of an entry.

    Attributes:
        kind: "change", "state" or "deleted".
        data: a Yjs update (encoding 1), or a part of it, in Base64. An export as JSON would refuse bytes.
        part: the index of this part.
        parts: the number of parts.
        replaces: the entry makes the events of its stream up to this sequence number unnecessary.
        label: describes a saved version, or marks the change of a restore.
    """

    kind: str
    data: str
    part: int = 0
    parts: int = 1
    replaces: int = 0
    label: str = ""
