"""Import event logs from files and export them: CSV, JSON, XES and msgpack, with one row per event.

`reader_of` returns the reader for a format; `import_rows` stores the rows. Start reading at `columns.py` (the parts
of a row) and `reading/csv_rows.py` (from a file to rows).
"""

from calliope.event_log.columns import Columns, LogRow
from calliope.event_log.exporting import ExportError, export_csv, export_json_lines
from calliope.event_log.forms import FORMS, columns_of, form_of, possible_headers, reader_of
from calliope.event_log.importing import ImportSummary, import_rows
from calliope.event_log.msgpack_records import export_msgpack, read_msgpack
from calliope.event_log.own_times import with_own_times
from calliope.event_log.problems import EventLogError
from calliope.event_log.reading import LogReader, read_csv, read_json_lines, read_xes, uncompressed
from calliope.event_log.reserved import without_reserved as without_reserved

__all__ = [
    "FORMS",
    "Columns",
    "EventLogError",
    "ExportError",
    "ImportSummary",
    "LogReader",
    "LogRow",
    "columns_of",
    "export_csv",
    "export_json_lines",
    "export_msgpack",
    "form_of",
    "import_rows",
    "possible_headers",
    "read_csv",
    "read_json_lines",
    "read_msgpack",
    "read_xes",
    "reader_of",
    "uncompressed",
    "with_own_times",
]
