"""Chooses the variants of tests that CI runs. The choice depends only on the tests of one file, so it is fixed.

A test with several parameters has a variant for each combination. With `--variants=selected`:

* each test runs with each value of each parameter, but not with each combination;
* event loops, and the drivers of one database, take turns: each occurs in each file, but not in each test;
* a quick variant is preferred to a slow one, and all contract tests stay but the long ones;
* the marker `release_check` leaves a test out, and `release_check(sample=3)` all but three of its variants.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator

import pytest

Value = tuple[str, Hashable]
"""The name of a parameter, and what identifies its value."""

TAKING_TURNS = {
    **dict.fromkeys(["asyncio", "trio"], "an event loop"),
    **dict.fromkeys(["psycopg", "psycopg2", "asyncpg"], "a driver of PostgreSQL"),
    **dict.fromkeys(["path", "engine", "autocommit"], "a connection to SQLite"),
}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--variants", choices=["all", "selected"], default="all", help="see tests/helpers/selection.py")


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Iterator[None]:
    if config.getoption("variants") == "selected":  # before `-m`, so that the stages of CI divide one selection
        _keep_selected(config, items)
    yield


def _keep_selected(config: pytest.Config, items: list[pytest.Item]) -> None:
    files = defaultdict(lambda: defaultdict(list))
    for item in items:
        files[item.path][item.nodeid.partition("[")[0]].append(item)
    kept = {item for tests in files.values() for item in _selected([*map(_allowed, tests.values())])}
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = [item for item in items if item in kept]


def _allowed(variants: list[pytest.Item]) -> list[pytest.Item]:
    marks = {item: item.get_closest_marker("release_check") for item in variants}
    marked = [item for item in variants if marks[item]]
    count = min((marks[item].kwargs.get("sample", 0) for item in marked), default=0)
    sample = {marked[number * len(marked) // count] for number in range(count)}
    return [item for item in variants if not marks[item] or item in sample]


def _selected(tests: list[list[pytest.Item]]) -> Iterator[pytest.Item]:
    values = {item: _values_of(item) for variants in tests for item in variants}
    uses: Counter[Value] = Counter()
    for variants in tests:
        for item in _covering({item: values[item] for item in variants}, uses):
            uses.update(values[item])
            yield item
    for item in values:
        if not all(uses[value] for value in values[item]):
            uses.update(values[item])
            yield item


def _covering(variants: dict[pytest.Item, set[Value]], uses: Counter[Value]) -> Iterator[pytest.Item]:
    """Yield variants of one test until each value has occurred. Prefer values that the file has seldom used."""
    covered = {
        item: {"the test itself", *((name, TAKING_TURNS.get(value, value)) for name, value in values)}
        for item, values in variants.items()
    }
    quick = {item for item in variants if item.get_closest_marker("quick")}
    missing = set().union(*covered.values())
    for item in filter(_always_runs, variants):
        missing -= covered[item]
        yield item
    while missing:
        useful = [item for item in variants if covered[item] & missing]
        useful = [item for item in useful if item in quick] or useful
        best = max(useful, key=lambda item: (len(covered[item] & missing), -sum(uses[v] for v in variants[item])))
        missing -= covered[best]
        yield best


def _always_runs(item: pytest.Item) -> bool:
    return item.path.parent.name == "contract" and not item.get_closest_marker("soak")


def _values_of(item: pytest.Item) -> set[Value]:
    """Return the values of a variant. A row of a table is one value, so that no row is left out."""
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    values = {name: value if type(value) is str else id(value) for name, value in parameters.items()}
    for mark in item.iter_markers("parametrize"):
        names = mark.args[0].replace(",", " ").split() if isinstance(mark.args[0], str) else mark.args[0]
        if len(names) > 1:
            values[",".join(names)] = tuple(values.pop(name) for name in names)
    return set(values.items())
