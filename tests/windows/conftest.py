"""`make windows` runs these tests on CPython for Windows, under Wine. `set_up.sh` lists where Wine differs."""

import logging

import apsw
import pytest

from tests.helpers.event_loops import anyio_backend as anyio_backend


class PollingConnection(apsw.Connection):
    def set_busy_timeout(self, milliseconds):
        super().set_busy_timeout(milliseconds)
        self.setlk_timeout(0, 0)  # Wine 8 never grants a lock for which a writer waits


@pytest.fixture(autouse=True)
def _with_polling_locks(monkeypatch):
    monkeypatch.setattr(apsw, "Connection", PollingConnection)


@pytest.fixture
def without_warnings(caplog):
    yield
    assert [each.getMessage() for each in caplog.get_records("call") if each.levelno >= logging.WARNING] == []
