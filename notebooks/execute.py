"""Execute notebooks and save them with their outputs: `python notebooks/execute.py notebooks/*.ipynb`."""

import sys
from pathlib import Path

import nbformat
from nbclient import NotebookClient

FOLDER = Path(__file__).parent  # the notebooks import `drawings` and `checks` from here

for path in sys.argv[1:]:
    notebook = nbformat.read(path, as_version=4)
    # Without times of execution and the version of Python, an unchanged notebook is saved unchanged.
    NotebookClient(notebook, timeout=240, kernel_name="python3", record_timing=False).execute(cwd=FOLDER)
    notebook.metadata.language_info = {"name": "python"}
    nbformat.write(notebook, path)
