"""A key store of the application's own, whose service can be slow or hang."""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from calliope.personal.key_file import KeyFile
from tests.helpers.waiting import PATIENCE_SECONDS


class Vault:
    """Keeps keys in memory. An answer is computed at once, and then held back, as by a network.

    Args:
        service_of: another vault; both hang together.

    Attributes:
        running: the names of the methods that run now.
        asked: the names of all methods that were called.
        delay: is called before each answer.
    """

    def __init__(self, service_of: Vault | None = None) -> None:
        self.running: list[str] = []
        self.asked: list[str] = []
        self.delay: Callable[[], object] = lambda: None
        self.file = KeyFile(":memory:")
        self._answers = threading.Event() if service_of is None else service_of._answers
        self._answers.set()
        for name in ("keys_of", "ids_of", "subjects", "add", "find", "destroy", "destroyed_count"):
            setattr(self, name, self._served(name))

    @contextmanager
    def hanging(self) -> Iterator[None]:
        self._answers.clear()
        try:
            yield
        finally:
            self._answers.set()

    def _served(self, name: str) -> Callable[..., object]:
        def call(*arguments: object) -> object:
            answer = getattr(self.file, name)(*arguments)
            self.asked.append(name)
            self.running.append(name)
            try:
                assert self._answers.wait(PATIENCE_SECONDS)
                self.delay()
                return answer
            finally:
                self.running.remove(name)

        return call
