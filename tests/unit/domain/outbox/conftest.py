import pytest

from tests.helpers.outboxes import Shop


@pytest.fixture
def shop(folder_in_memory):
    return Shop(folder_in_memory / "shop.db")
