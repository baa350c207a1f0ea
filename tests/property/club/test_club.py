"""Erasure, removal, backups and views work together: random stories, checked against a model after every step."""

from collections.abc import Iterator
from functools import partial

import pytest

from tests.helpers.scale import scaled
from tests.property.club.interruptions import interruptible
from tests.property.club.places import Schemas
from tests.property.club.rules import ClubStory
from tests.property.machines import run_machine


@pytest.fixture(autouse=True)
def _interruptible() -> Iterator[None]:
    with interruptible():
        yield


def on_postgres(url: str) -> type[ClubStory]:
    return type("PostgresClubStory", (ClubStory,), {"new_places": partial(Schemas, url)})


@pytest.mark.slow
def test_stories_on_sqlite():
    run_machine(ClubStory, examples=3, steps_max=16)


def test_stories_on_postgres(postgres_url):
    run_machine(on_postgres(postgres_url), examples=2, steps_max=16)


@pytest.mark.soak(seconds=40)
@pytest.mark.release_check
def test_long_stories_on_sqlite():
    run_machine(ClubStory, examples=scaled(50), steps_max=30)


@pytest.mark.soak
@pytest.mark.release_check
def test_long_stories_on_postgres(postgres_url):
    run_machine(on_postgres(postgres_url), examples=scaled(30), steps_max=30)
