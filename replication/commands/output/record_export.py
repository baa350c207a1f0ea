"""`RecordExport`: writes a collection as CSV or JSON lines, without its class.

Only the last record tells which fields there are, and a second read beside a node could find others. So the records
wait in a temporary file.
"""

import csv
import re
from codecs import getwriter
from collections.abc import Iterable
from tempfile import TemporaryFile
from typing import BinaryIO

import msgspec

from calliope.errors import CalliopeError, shortened
from calliope.event_log.csv_formulas import guarded
from calliope.event_log.exporting import CsvLines
from calliope.journal import Journal
from calliope.runtime.terminal import without_controls
from replication.commands.output.key_notes import described
from replication.commands.output.lines import echo
from replication.commands.output.progress import STEP, progress
from replication.records.form import PREFIX, Plain
from replication.records.inspection.counts import count_keys
from replication.records.inspection.journal_keys import FoundKey, found_keys
from replication.records.inspection.stored_fields import empty_fields, stored_fields

_NEGATIVE_NUMBER = re.compile(r"-[0-9]+(\.[0-9]+)?")
"""A `Decimal` is stored as text. This is no formula, and with a guard a spreadsheet would leave it out of a sum."""


class RecordExport:
    """One export of a collection.

    Attributes:
        count: how many records it has.
        unreadable_count: how many it leaves out. Each is named on standard error.
    """

    def __init__(self, collection: str) -> None:
        self.count = self.unreadable_count = 0
        self._collection, self._prefix = collection, f"{PREFIX}{collection}/"
        self._names: set[str] = set()
        self._empty: Plain = {}

    async def run(self, opened: Journal, file: BinaryIO, form: str) -> None:
        """Write the records in the order of their ids, as "jsonl", "csv" or "tsv".

        Raises:
            CalliopeError: the collection has no records, or the journal cannot be read.
        """
        with TemporaryFile() as waiting:
            async with opened as journal:
                async for found in found_keys(journal, self._prefix, values=True):
                    if found.exists:
                        waiting.write(self._take(found))
                if not self.count + self.unreadable_count:
                    others = described(await count_keys(journal)) or "none at all"
                    raise CalliopeError(
                        f"there are no records in {shortened(self._collection)}; the journal has {others}"
                    )
            progress.hide()
            waiting.seek(0)
            self._write(map(msgspec.json.decode, waiting), file, form)

    def _take(self, found: FoundKey) -> bytes:
        """Note the fields of a record, and return its line."""
        record_id = found.key.removeprefix(self._prefix)
        try:
            fields, _ = stored_fields(found.value)
            line = msgspec.json.encode([record_id, fields], order="sorted")
        except (TypeError, ValueError) as error:
            self.unreadable_count += 1
            echo(f"Not exported: {record_id!r}: {found.error or error}", err=True)
            return b""
        self._names.update(fields)
        self._empty |= empty_fields(found.value)
        self.count += 1
        if self.count % STEP == 0:
            progress.show(f"{self.count:,} records read")
        return line + b"\n"

    def _write(self, records: Iterable[tuple[str, Plain]], file: BinaryIO, form: str) -> None:
        id_column = "id"
        while id_column in self._names:  # the alias of a field
            id_column = f"_{id_column}"
        names, text = [id_column, *sorted(self._names)], getwriter("utf-8")(file)
        rows = (self._empty | fields | {id_column: record_id} for record_id, fields in records)
        if form == "jsonl":
            for row in rows:
                text.write(_json({name: row[name] for name in names if name in row}) + "\n")
        else:
            delimiter = "\t" if form == "tsv" else ","
            writer = csv.writer(CsvLines(text.write), delimiter=delimiter)
            writer.writerow(guarded(name, delimiter) for name in names)
            writer.writerows([_cell(row.get(name), delimiter) for name in names] for row in rows)


def _json(value: object) -> str:
    return without_controls(msgspec.json.encode(value).decode())


def _cell(value: object, delimiter: str) -> str:
    if value is None:
        return ""
    text = value if isinstance(value, str) else _json(value)
    return text if isinstance(value, float) or _NEGATIVE_NUMBER.fullmatch(text) else guarded(text, delimiter)
