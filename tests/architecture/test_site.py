"""The documentation site: each page is in its menu and in `llms.txt`, and its tables agree with the code."""

import re
from collections import defaultdict
from importlib import import_module
from pathlib import Path

import crdts
import replication.http_api

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"


def test_each_page_is_in_the_menu_and_in_llms_txt() -> None:
    pages = {str(page.relative_to(DOCS)) for page in DOCS.rglob("*.md")}
    assert set(re.findall(r"\S+\.md\b", (ROOT / "mkdocs.yml").read_text())) == pages
    listed = re.findall(r"\((\S+)/\)", (DOCS / "llms.txt").read_text())  # as the site publishes them
    assert {f"{page}.md" for page in listed} == pages - {"index.md"}


def test_the_page_on_errors_lists_each_public_error() -> None:
    packages = ("calliope", "calliope.domain", "calliope.event_log", "calliope.copying", "crdts", "replication")
    values = [getattr(package, name) for package in map(import_module, packages) for name in package.__all__]
    public = {value for value in values if isinstance(value, type)}
    errors = {
        error.__name__ for error in public if issubclass(error, Exception) and not public & {*error.__subclasses__()}
    }
    listed = set(
        re.findall(
            r"`(\w+)`", "".join(re.findall(r"^\| (`\w+`[^|]*)\|", (DOCS / "reference" / "errors.md").read_text(), re.M))
        )
    )
    assert errors - listed == set()
    assert len(errors) > 40


def test_the_page_on_the_http_api_lists_its_routes() -> None:
    listed = re.findall(
        r"^\| (GET|POST|DELETE) \| `(\S+)`", (DOCS / "reference" / "details" / "http.md").read_text(), re.MULTILINE
    )
    assert listed == re.findall(r"^(GET|POST|DELETE) +(\S+)", replication.http_api.__doc__ or "", re.MULTILINE)


def test_the_reference_lists_each_public_name_of_crdts() -> None:
    page = "".join(each.read_text() for each in (DOCS / "reference/crdts.md", *DOCS.glob("reference/crdts/*.md")))
    listed = defaultdict[str, set[str]](set)
    for name, members in re.findall(r"^::: (\S+)\n(?:    .*\n)*? +members: \[(.*)\]", page, re.MULTILINE):
        listed[name.removeprefix("crdts.")] |= set(members.split(", "))
    assert listed.pop("crdts") | listed.keys() == set(crdts.__all__)
    of_python = {"get", "items", "keys", "values", "count", "isdisjoint"}
    for name, members in listed.items():
        public = {each for each in dir(getattr(crdts, name)) if not each.startswith("_")} - {"type_name", "value"}
        assert public - of_python - listed["Crdt"] == members - listed["Crdt"] - {"value"}, name
