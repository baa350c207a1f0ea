"""Read event logs in the formats in which people, spreadsheets and other programs save them.

Start at `csv_rows.py`. `text.py` decodes a file, `table.py` finds its header and separator, and `times.py` reads its
times.
"""

from calliope.event_log.reading.compressed import uncompressed
from calliope.event_log.reading.csv_rows import read_csv
from calliope.event_log.reading.json_rows import read_json_lines
from calliope.event_log.reading.reader import LogReader
from calliope.event_log.reading.xes import read_xes

__all__ = ["LogReader", "read_csv", "read_json_lines", "read_xes", "uncompressed"]
