"""Names the servers and versions on which a web application would go wrong without an error."""

import logging
import sys
import warnings
from typing import Any

_log = logging.getLogger("calliope.web")

_WITH_LIFESPANS = "serve it with uvicorn or hypercorn, and leave their lifespans on"


def check_django(*, is_endless: bool) -> None:
    """Warn if a feed is made on an unsupported Django.

    Raises:
        RuntimeError: the feed has no limit, and this Django would never end it.
    """
    django: Any = sys.modules["django"]
    if django.VERSION < (5, 0) and is_endless:
        raise RuntimeError(
            f"a feed needs Django 5.2 or newer, not {django.__version__}, which never notices that a client has left:"
            " each feed would run for ever. No feed was started"
        )
    if django.VERSION < (5, 2):
        warnings.warn(f"Calliope supports Django 5.2 or newer, not {django.__version__}", RuntimeWarning, stacklevel=3)


def warn_of_daphne(name: str) -> None:
    """Log a warning if this process is daphne. It may serve only routes that need no lifespan."""
    if "daphne.cli" in sys.modules:
        _log.warning("daphne runs no lifespan, so %s will not start; %s", name, _WITH_LIFESPANS)


def warn_of_missing_lifespan() -> None:
    """Log that a request has arrived before the lifespan."""
    _log.warning(
        "the lifespan of this application has not run, so none of its parts has started. daphne and Django's runserver"
        " run no lifespans; %s",
        _WITH_LIFESPANS,
    )
