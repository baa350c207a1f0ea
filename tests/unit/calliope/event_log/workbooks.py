"""Writes, changes and reads small workbooks."""

import io
import zipfile
from datetime import datetime

import openpyxl

from calliope.event_log import reader_of
from tests.unit.calliope.event_log.rows import COLUMNS, file

HEADER = ["order", "activity", "time", "value"]
ROW = [17, "Paid", datetime(2026, 3, 2, 9, 15)]
SHEET = "xl/worksheets/sheet1.xml"


def workbook(**sheets):
    book = openpyxl.Workbook()
    book.remove(book.active)
    for name, rows in sheets.items():
        sheet = book.create_sheet(name)
        for row in rows:
            sheet.append(row)
    book.save(saved := io.BytesIO())
    return saved.getvalue()


def edited(content, part, old, new):
    with zipfile.ZipFile(file(content)) as source, zipfile.ZipFile(saved := io.BytesIO(), "w", 8) as target:
        assert old in source.read(part)
        for name in source.namelist():
            target.writestr(name, source.read(name).replace(old, new, 1) if name == part else source.read(name))
    return saved.getvalue()


def read(content, **options):
    return reader_of("xlsx", **options)(file(content), COLUMNS)
