"""Runs the holder of a row: python -m tests.integration.freezes.worker ROW URL FOLDER."""

import sys
from pathlib import Path

import anyio

from tests.integration.freezes.table import ROWS
from tests.integration.freezes.trials import Place

if __name__ == "__main__":
    name, url, folder = sys.argv[1:]
    (row,) = [each for each in ROWS if each.name == name]
    anyio.run(row.holder, Place(url, Path(folder)))
