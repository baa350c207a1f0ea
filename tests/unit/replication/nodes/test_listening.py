"""The options of a listening socket on other operating systems."""

import runpy
import socket

import pytest

from replication.transports import listening


def test_windows_does_not_let_a_second_node_share_the_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket, "SO_EXCLUSIVEADDRUSE", -5, raising=False)
    assert runpy.run_path(listening.__file__)["_OWN_ADDRESS"] == -5
