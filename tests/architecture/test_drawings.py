"""The drawings of the documentation show what the library does now, and each one is used."""

import runpy
from pathlib import Path

import pytest

DOCS = Path(__file__).parents[2] / "docs"
BYTES_MAX = 30_000
SCRIPTS = ("draw.py", "diagrams.py")


@pytest.mark.slow
def test_the_drawings_are_those_of_their_scripts_and_a_page_shows_each_of_them() -> None:
    drawn: dict[str, str] = {}
    for script in SCRIPTS:
        drawn |= runpy.run_path(str(DOCS / "drawings" / script))["drawings"]()
    stored = {file.name: file.read_text() for file in (DOCS / "drawings").glob("*.svg")}
    assert stored == drawn, f"run the scripts {SCRIPTS} in docs/drawings"
    assert max(len(svg.encode()) for svg in stored.values()) < BYTES_MAX
    pages = "".join(page.read_text() for page in DOCS.rglob("*.md"))
    assert all(f"](../drawings/{name})" in pages or f"](drawings/{name})" in pages for name in stored)
