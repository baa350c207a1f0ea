"""The hooks for PyInstaller, which finds this folder through an entry point in `pyproject.toml`.

Start reading at `hook-crdts.py`, which lists what PyInstaller cannot find by itself.
"""


def hook_folders() -> list[str]:
    """Return the folders with hooks."""
    return list(__path__)
