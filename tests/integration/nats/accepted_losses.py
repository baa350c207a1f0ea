"""Fixtures for the tests in which an operator accepts a loss."""

import pytest

from calliope.stores.nats.client.address import NatsAddress
from tests.integration.nats.server_requests import PATIENCE_SECONDS


@pytest.fixture
def name(url):
    return NatsAddress.parse(url).name


@pytest.fixture(autouse=True)
def patient_closing(monkeypatch):
    monkeypatch.setattr("calliope.stores.nats.mark.CLOSING_SECONDS", PATIENCE_SECONDS)
