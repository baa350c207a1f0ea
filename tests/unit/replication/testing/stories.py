"""Small applications for the tests of `check_application`, and the story with which one fails."""

from contextlib import asynccontextmanager, nullcontext
from unittest.mock import patch

import anyio
import pytest

from crdts import GCounter
from replication.testing import check_application
from replication.testing.application import check

SMALL = {"seed": 1, "replicas": 2, "max_steps": 6, "strict": False}
"""Short stories with one call at a time."""


def open_node(node, _folder):
    return nullcontext(node)


async def count(node):
    await node.replicator.update("visits", GCounter, GCounter.increment)


async def all_count(node, calls):
    return (await node.replicator.get("visits", GCounter)).value == len(calls)


def story_of(*arguments, **options) -> list[str]:
    impatient = patch.object(check, "PATIENCE_SECONDS_MAX", 2)  # saves a second in each test
    with impatient, pytest.raises(AssertionError, match="seed=1") as failure:
        check_application(*arguments, **SMALL | options)
    return [line.strip() for line in str(failure.value).splitlines()[1:]]


def long_story_of(*arguments, **options) -> str:
    """Return the first failing story. Shortening it would take most of a test's time."""
    with patch.object(check, "_is_repeatable", return_value=False):
        return "\n".join(story_of(*arguments, **options))


def with_task(work):
    """Return an `open_app` that runs a function beside the node."""

    @asynccontextmanager
    async def open_app(node, _folder):
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(work, node)
            yield node
            tasks.cancel_scope.cancel()

    return open_app


async def visits(node):
    return (await node.replicator.get("visits", GCounter)).value
