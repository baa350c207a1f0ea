from dataclasses import dataclass

import pytest

from calliope import event
from calliope.domain.projections.errors import ProjectionParkedError
from calliope.domain.projections.projection import Projection
from calliope.domain.projections.target import InMemory
from calliope.domain.testing import AsyncScenario
from calliope.domain.testing.projection_subject import In, ProjectionSubject

pytestmark = pytest.mark.anyio


@event("projection-kit-test-created")
@dataclass(frozen=True)
class Created:
    name: str


@event("projection-kit-test-deleted")
@dataclass(frozen=True)
class Deleted:
    pass


def products(journal):
    view = InMemory(dict)
    projection = Projection("products", journal, view, attempts=1)

    @projection.on(Created)
    def created(record, names):
        names[record.stream_id] = record.data.name

    @projection.on(Deleted)
    def deleted(record, names):
        del names[record.stream_id]

    async def rows():
        return sorted(view.view.values())

    return projection, rows


catalogue = AsyncScenario(ProjectionSubject(products))


async def test_the_view_follows_from_what_was_given():
    await catalogue.given(In("p-1", Created("lamp")), In("p-2", Created("chair"))).then("chair", "lamp")


async def test_events_of_the_when_part_are_handled_after_those_of_the_given_part():
    await (
        catalogue.given(In("p-1", Created("lamp")), In("p-2", Created("chair")))
        .when(In("p-1", Deleted()))
        .then("chair")
    )


async def test_an_event_without_a_stream_goes_to_one_of_its_own():
    await catalogue.given(Created("lamp"), Created("lantern")).then("lantern")


async def test_no_events_give_an_empty_view():
    await catalogue.given().then()


async def test_a_view_that_differs_fails_the_test():
    with pytest.raises(AssertionError):
        await catalogue.given(Created("lamp")).then("chair")


async def test_a_scenario_can_expect_a_failing_handler():
    await catalogue.given(Deleted()).when().rejected(error=ProjectionParkedError)
