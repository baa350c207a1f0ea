"""Chooses the event loops of asynchronous tests.

Each runs on asyncio and on trio, unless its folder is in `ONLY_ASYNCIO`, or it has a marker such as
`event_loops("asyncio")`. One loop is right if the test needs a library that works only there, such as aiohttp, or if
other tests already run the same code on the other loop.
"""

from collections.abc import Sequence

import pytest

ONLY_ASYNCIO = tuple(
    f"tests/integration/{name}/"
    for name in ("backups", "nats", "outbox", "postgres", "reaching", "setbacks", "spaces", "views")
)

trio_only_in_soak = pytest.mark.event_loops("asyncio", pytest.param("trio", marks=pytest.mark.soak))
"""For tests that are so slow that `make slow` runs them on one loop."""


@pytest.fixture(scope="module")
def anyio_backend() -> str:
    """The loop of the tests that run only on asyncio. The others get a parameter with this name."""
    return "asyncio"


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "anyio_backend" not in metafunc.fixturenames or _has_loops_in_its_table(metafunc.definition):
        return
    loops = _loops_of(metafunc.definition)
    if loops != ("asyncio",):
        metafunc.parametrize("anyio_backend", loops)


def _has_loops_in_its_table(test: pytest.Item) -> bool:
    return any("anyio_backend" in mark.args[0] for mark in test.iter_markers("parametrize"))


def _loops_of(test: pytest.Item) -> Sequence[object]:
    if marker := test.get_closest_marker("event_loops"):
        return marker.args
    return ("asyncio",) if test.nodeid.startswith(ONLY_ASYNCIO) else ("asyncio", "trio")
