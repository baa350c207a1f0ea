"""The defaults are safe, so "Before you go live" asks for no option, and users copy no needless ones."""

import re

from tests.architecture.imports import ROOT

DEFAULTS = re.compile(r"\b(unique_ids=True|strict_order=True|ignore_unknown=\[\])|check_application\(.*strict=True")


def test_the_checklist_asks_for_no_option_in_the_code():
    page = (ROOT / "docs/production/checklist.md").read_text(encoding="utf-8")
    assert "mark file" in page
    assert re.findall(r"`\w+=.*?`", page) == []


def test_examples_and_pages_do_not_pass_what_is_the_default():
    files = [*ROOT.glob("examples/**/*.py"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("notebooks/*.ipynb")]
    of_today = [file for file in files if file.name not in ("upgrading.md", "older-releases.md", "changelog.md")]
    assert of_today
    assert [file for file in of_today if DEFAULTS.search(file.read_text(encoding="utf-8"))] == []
