"""`BoundedArchive`: gives openpyxl the parts of a workbook, and stops before they fill the memory.

A workbook is a zip file of XML parts, and a megabyte of it can unpack to a gigabyte. openpyxl keeps the shared texts
and the styles in memory, and of a sheet all but the content of past rows. So each piece of a part passes a second
parser first, which estimates what openpyxl will keep.
"""

from collections.abc import Callable
from contextlib import suppress
from typing import IO, Any, BinaryIO, Self, cast
from xml.parsers import expat
from zipfile import ZIP_DEFLATED, ZIP_STORED, ZipFile

from calliope.event_log.reading.text import LINE_BYTES_MAX, PIECE_BYTES

KEPT_BYTES_MAX = 128 * 1024 * 1024
"""The estimated memory that a workbook may take."""

ELEMENT_BYTES, ATTRIBUTE_BYTES = 100, 150
"""The memory of an XML element and of an attribute, without their text."""

WHOLE_FACTOR = 6
"""A part that is read as a whole, such as the styles, also becomes objects of openpyxl."""

_MAIN = "http://schemas.openxmlformats.org/spreadsheetml/2006/main "
_ROW, _TEXT, _CELL, _FORMULA, _VALUE = (_MAIN + name for name in ("row", "si", "c", "f", "v"))


class BoundedArchive(ZipFile):
    """A zip file whose reads raise `ValueError` at a limit.

    Attributes:
        kept: the estimated memory for the parts that were read, without the sheets.
    """

    def __init__(self, file: BinaryIO) -> None:
        super().__init__(cast(BinaryIO, _ShortReads(file)))
        self.kept = 0
        self._unit = _ROW
        if any(part.compress_type not in (ZIP_STORED, ZIP_DEFLATED) for part in self.infolist()):
            raise ValueError("it is compressed in a way that Excel does not use")  # zipfile unpacks these unboundedly

    def reading_strings(self, read: Callable[[], None]) -> Callable[[], None]:
        """Return a function that calls `read`, and counts what it opens as shared texts."""

        def read_strings() -> None:
            self._unit = _TEXT
            read()
            self._unit = _ROW

        return read_strings

    def open(self, name: Any, *_: Any, **__: Any) -> IO[bytes]:
        """Open a sheet or the shared texts."""
        return cast(IO[bytes], _Part(self, super().open(name), self._unit))

    def read(self, name: Any, pwd: bytes | None = None) -> bytes:
        """Return a whole part."""
        with _Part(self, super().open(name), "") as part:
            return b"".join(iter(part.read, b""))


class _ShortReads:
    """A file that refuses long reads. zipfile reads the list of all parts at once."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        self.seek, self.tell, self.seekable = file.seek, file.tell, file.seekable

    def read(self, size: int = -1) -> bytes:
        if size > LINE_BYTES_MAX:
            raise ValueError(f"its list of parts is longer than {LINE_BYTES_MAX} bytes")
        return self._file.read(size)


class _Part:
    """A part that is being read.

    Args:
        archive: its archive.
        file: its content.
        unit: the element whose children openpyxl drops at its end; empty if openpyxl keeps the whole part.
    """

    def __init__(self, archive: BoundedArchive, file: IO[bytes], unit: str) -> None:
        self._archive, self._file, self._unit = archive, file, unit
        self._parser = expat.ParserCreate(namespace_separator=" ", intern={})
        self._parser.buffer_text = True
        self._parser.StartElementHandler = self._start
        self._parser.EndElementHandler = self._end
        self._parser.CharacterDataHandler = self._text
        self._parser.StartNamespaceDeclHandler = self._namespace
        self._parser.StartDoctypeDeclHandler = self._refuse_declaration
        self._kept = self._droppable = self._unfinished = self._names = 0
        self._depth = 0  # within a unit
        self._open = self._cell = ""
        self._lacks_value = self._is_text = False

    def read(self, size: int = PIECE_BYTES) -> bytes:
        data = self._file.read(min(size, PIECE_BYTES))
        self._unfinished += len(data)
        with suppress(expat.ExpatError):  # openpyxl reports invalid XML itself, and some parts are pictures
            self._parser.Parse(data)
        if self._unfinished > LINE_BYTES_MAX:
            raise ValueError(f"it has an element that is longer than {LINE_BYTES_MAX} bytes")
        if self._unit != _ROW:
            self._archive.kept += self._kept if self._unit else self._kept * WHOLE_FACTOR + len(data)
            self._kept = 0
        if self._archive.kept + self._kept + self._droppable * WHOLE_FACTOR > KEPT_BYTES_MAX:
            raise ValueError(f"it would take more than {KEPT_BYTES_MAX} bytes of memory; save the sheet as CSV")
        return data

    def close(self) -> None:
        self._file.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _start(self, name: str, attributes: dict[str, str]) -> None:
        self._unfinished, self._open = 0, name
        if len(self._parser.intern) > self._names:  # parsers keep every name that they meet
            self._names = len(self._parser.intern)
            self._kept += sum(4 * len(each) + 4 * ATTRIBUTE_BYTES for each in (name, *attributes))
        if self._depth:
            self._depth += 1
            self._droppable += ELEMENT_BYTES + sum(map(len, attributes.values())) + ELEMENT_BYTES * len(attributes)
        else:
            self._depth = int(name == self._unit)
            kept = () if self._depth else attributes.values()
            self._kept += ELEMENT_BYTES + sum(map(len, kept)) + ATTRIBUTE_BYTES * len(kept)
        if name == _CELL:
            self._cell, self._is_text = attributes.get("r", ""), attributes.get("t") in ("str", "inlineStr")
        elif name == _FORMULA:
            self._lacks_value = not self._is_text  # the result of a formula can be an empty text

    def _end(self, name: str) -> None:
        self._open = ""
        if name == _CELL and self._lacks_value:
            raise ValueError(f"the formula in cell {self._cell} has no stored result; save the file in a spreadsheet")
        self._depth = max(self._depth - 1, 0)
        if not self._depth:
            self._droppable = 0

    def _text(self, text: str) -> None:
        size = len(text) if text.isascii() else 4 * len(text)
        if self._open == _VALUE:
            self._lacks_value = False
        if self._depth and self._unit == _ROW:
            self._droppable += size
        else:
            self._kept += size

    def _namespace(self, prefix: str | None, uri: str | None) -> None:
        self._kept += ATTRIBUTE_BYTES + len(prefix or "") + len(uri or "")

    def _refuse_declaration(self, *_: object) -> None:
        raise ValueError("it declares a document type, which workbooks do not use and which is not safe to process")
