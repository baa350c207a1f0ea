"""The loop of NATS looks a name up in its own thread only if no executor takes the work."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from calliope.stores.nats.client.one_connection_loop import OneConnectionLoop


@pytest.mark.parametrize("has_main_ended", [False, True])
def test_a_name_is_looked_up(monkeypatch, has_main_ended):
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: threading.current_thread())
    with closing(OneConnectionLoop()) as loop, ThreadPoolExecutor() as executor:
        loop.set_default_executor(executor)
        if has_main_ended:
            executor.shutdown()  # as Python does then
        thread = loop.run_until_complete(loop.getaddrinfo("localhost", 4222))
    assert (thread is threading.current_thread()) == has_main_ended
