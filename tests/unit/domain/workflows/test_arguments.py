"""A step takes what an event can hold."""

from ipaddress import IPv4Network
from zoneinfo import ZoneInfo

import pydantic
import pytest

from calliope.domain.unshared import unshared
from calliope.domain.workflows.values.call_ids import fingerprint


@pytest.mark.parametrize(
    ("kind", "texts"),
    [
        (pydantic.HttpUrl, ["https://a.example/", "https://b.example/"]),
        (pydantic.IPvAnyAddress, ["10.0.0.1", "::1"]),
        (IPv4Network, ["10.0.0.0/8", "10.0.0.0/16"]),
        (ZoneInfo, ["UTC", "Europe/Berlin"]),
    ],
)
def test_urls_addresses_and_time_zones_are_compared_as_their_text(kind, texts):
    hook = pydantic.create_model("Hook", target=(kind, ...))

    for each in texts:
        assert fingerprint(unshared(hook(target=each))) == fingerprint({"target": each})
