"""Checks the reference as the site shows it. `make docs` runs this after the build."""

import ast
import html
import re

from tests.architecture.imports import MODULES, ROOT


def letters(text: str) -> str:
    """Return a text without spaces and punctuation, in which Markdown and HTML differ."""
    return re.sub(r"[\W_]", "", text)


def main() -> None:
    """Check that each module is introduced once, and that nothing that is meant for maintainers is shown."""
    built = "".join(page.read_text() for page in (ROOT / "site" / "reference").rglob("*.html"))
    shown = letters(html.unescape(re.sub(r"<[^>]*>", "", built)))
    written = "".join(page.read_text() for page in (ROOT / "docs" / "reference").rglob("*.md"))
    modules = MODULES.keys() & re.findall(r"^::: (\S+)", written, re.MULTILINE)
    texts = {name: ast.get_docstring(ast.parse(MODULES[name].read_text())).splitlines()[0] for name in modules}
    texts = {name: re.sub(r" \(`\w+\.py`\)| Start reading.*", "", text) for name, text in texts.items()}
    texts["the rules of Inlet"] = "Only one pull runs at a time."
    wrong = {name: count for name, text in texts.items() if (count := shown.count(letters(text))) != 1}
    assert not wrong, f"the reference must show each of these once (see docs/.templates/), but the counts are {wrong}"
    assert not re.search("start reading (at|here)", built, re.IGNORECASE), "see docs/.templates/for_users.py"
    assert letters("Keep the parts that open has") not in shown, "set merge_init_into_class: false for this class"


if __name__ == "__main__":
    main()
