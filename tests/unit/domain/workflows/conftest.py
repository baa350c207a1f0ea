import pytest

from calliope import Journal
from tests.helpers import nats
from tests.unit.domain.workflows.desks import unclosed
from tests.unit.domain.workflows.shops import effects, held, new_url


@pytest.fixture(scope="session")
def nats_url():
    with nats.server() as url:
        yield url


@pytest.fixture(params=["memory", "sqlite", "postgres", "nats"])
def url(request, tmp_path):
    return new_url(request, tmp_path)


@pytest.fixture
async def journal(url, anyio_backend):
    """An empty open journal of each store."""
    async with Journal.open(url) as journal:
        yield journal


@pytest.fixture(autouse=True)
def _without_earlier_effects():
    effects.clear()
    held.clear()


@pytest.fixture(autouse=True)
def _closing_desks():
    yield
    while unclosed:
        unclosed.pop().close()
