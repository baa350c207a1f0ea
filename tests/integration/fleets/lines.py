"""`Line`: the proxy between one worker and its server. It can cut the worker off in the middle of a write.

Unlike a `Switchboard`, it keeps the server's end of a connection open after the worker's end is gone. So a statement
can arrive after its sender has given up and connected again, as it can from the buffer of a router or a pooler.
"""

import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from select import select
from typing import Self

QUIET_SECONDS = 0.05
"""A worker that has sent nothing for this long waits for an answer. If not, the server gets a part of its write."""

BYTES_MAX = 1 << 16


class Trap:
    """Catches the next write on a line, and cuts the connection on the worker's side.

    Args:
        marker: a text that the write must contain.
        then: called just before the cut.

    Attributes:
        has_sprung: the line sets it when the worker's side is cut.
        may_deliver: the server gets the write only after it is set. The worker never gets the answer.
    """

    def __init__(self, marker: str, then: Callable[[], object] = lambda: None) -> None:
        self.marker = marker.encode()
        self.has_sprung, self.may_deliver, self.has_delivered = threading.Event(), threading.Event(), threading.Event()
        self._then = then

    def spring(self, worker: socket.socket, server: socket.socket, held: bytes) -> None:
        try:
            with suppress(OSError):
                while select([worker], [], [], QUIET_SECONDS)[0] and (more := worker.recv(BYTES_MAX)):
                    held += more
            is_prompt = self.may_deliver.is_set()
            if is_prompt:
                server.sendall(held)
            self._then()
            _cut(worker)
            self.has_sprung.set()
            if not is_prompt:
                self.may_deliver.wait()
                server.sendall(held)
            select([server], [], [], 0.5)  # a pooler drops the statement of a client that has already left
        finally:
            self.has_sprung.set()
            self.has_delivered.set()


class Line:
    """Forwards each connection in a thread of its own. Use it as a context manager.

    Args:
        target: the path of the server's socket.

    Attributes:
        address: where the worker dials.
    """

    def __init__(self, target: Path) -> None:
        self._is_down = False
        self._target = target
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._workers: set[socket.socket] = set()
        self._traps: list[Trap] = []
        self._armed: list[Trap] = []
        self._threads = [threading.Thread(target=self._accept, name="line")]

    def __enter__(self) -> Self:
        self._threads[0].start()
        return self

    def __exit__(self, *_: object) -> None:
        _cut(self._listener)
        self._threads[0].join()
        self._listener.close()
        for trap in self._traps:
            trap.may_deliver.set()
        self.cut()
        for thread in self._threads:
            thread.join()

    def cut(self) -> None:
        """End the open connections."""
        for worker in list(self._workers):
            _cut(worker)

    def go_down(self) -> None:
        """Close each new connection at once."""
        self._is_down = True

    def come_up(self) -> None:
        self._is_down = False

    def lay(self, trap: Trap) -> Trap:
        self._traps.append(trap)
        self._armed.append(trap)
        return trap

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                worker, _ = self._listener.accept()
                self._workers.add(worker)
                self._threads.append(threading.Thread(target=self._serve, args=[worker], name="line"))
                self._threads[-1].start()

    def _serve(self, worker: socket.socket) -> None:
        with worker, socket.socket(socket.AF_UNIX) as server, suppress(OSError):
            if not self._is_down:
                worker.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                server.connect(str(self._target))
                self._carry(worker, server)
        self._workers.discard(worker)

    def _carry(self, worker: socket.socket, server: socket.socket) -> None:
        while True:
            for sender in select([worker, server], [], [])[0]:
                if not (data := sender.recv(BYTES_MAX)):
                    return
                if sender is worker and self._armed and self._armed[-1].marker in data:
                    self._armed.pop().spring(worker, server, data)  # a worker writes on one connection at a time
                    return
                (server if sender is worker else worker).sendall(data)


def _cut(end: socket.socket) -> None:
    with suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)
