"""Damages a closed journal as a bad disk does."""

from pathlib import Path


def zero_pages(path: Path, marker: bytes) -> None:
    """Fill each page of a SQLite file that contains a marker with zeros."""
    content = path.read_bytes()
    assert marker in content
    size = int.from_bytes(content[16:18], "big")
    pages = [content[start : start + size] for start in range(0, len(content), size)]
    path.write_bytes(b"".join(bytes(size) if marker in page else page for page in pages))
