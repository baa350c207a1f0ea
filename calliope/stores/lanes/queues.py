"""The queue on which the threads of a lane wait."""

import queue
import sys
from queue import SimpleQueue
from typing import Any


def new_queue() -> SimpleQueue[Any]:
    """Return an empty queue.

    Raises:
        RuntimeError: threads are greenlets, but this queue and anyio's threads were made for real ones. The first wait
            would stop the event loop for ever.
    """
    monkey = sys.modules.get("gevent.monkey")
    if SimpleQueue is not queue.SimpleQueue and monkey is not None and monkey.is_module_patched("threading"):
        raise RuntimeError(
            "gevent patched this process after Calliope was imported, so the journal would hang; nothing was written."
            " Call gevent.monkey.patch_all() first. With gunicorn's --preload, call it at the top of gunicorn.conf.py"
        )
    return SimpleQueue()
