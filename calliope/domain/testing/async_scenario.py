"""`AsyncScenario`: scenarios for asynchronous subjects. Only `then` and `rejected` are awaited."""

from collections.abc import Sequence

from calliope.domain.rejection import Rejection
from calliope.domain.testing.scenario import Outcome, listed
from calliope.domain.testing.story import Story
from calliope.domain.testing.subjects import AsyncSubject


class AsyncOutcome[Given, When, Then]:
    """The expected outcome. Nothing runs until you await `then` or `rejected`.

    Args:
        subject: the subject of the scenario.
        story: what happens to it.
    """

    def __init__(self, subject: AsyncSubject[Given, When, Then], story: Story) -> None:
        self._subject = subject
        self._story = story

    async def then(self, *expected: Then | Sequence[Then]) -> None:
        """Check that this is exactly the outcome, as `Outcome.then` does."""
        __tracebackhide__ = True
        (await self._outcome()).then(*expected)

    async def rejected(self, *reasons: str, error: type[Exception] = Rejection) -> None:
        """Check that the subject rejects it, as `Outcome.rejected` does."""
        __tracebackhide__ = True
        (await self._outcome()).rejected(*reasons, error=error)

    async def _outcome(self) -> Outcome[Then]:
        try:
            return Outcome(self._story, await self._subject.outcome(self._story.given, self._story.when), None)
        except Exception as error:
            return Outcome(self._story, (), error)


class AsyncPast[Given, When, Then]:
    """A subject with a past.

    Args:
        subject: the subject of the scenario.
        given: the past events.
    """

    def __init__(self, subject: AsyncSubject[Given, When, Then], given: Sequence[Given]) -> None:
        self._subject = subject
        self._given = given

    def when(self, *stimuli: When | Sequence[When]) -> AsyncOutcome[Given, When, Then]:
        """Return the outcome of one or several stimuli, such as commands, one after the other."""
        return AsyncOutcome(self._subject, Story(self._given, listed(stimuli)))

    async def then(self, *expected: Then | Sequence[Then]) -> None:
        """Check the outcome of the past alone, such as the view of a projection."""
        __tracebackhide__ = True
        await self.when().then(*expected)


class AsyncScenario[Given, When, Then]:
    """Describes the expected behaviour of an asynchronous subject.

    Args:
        subject: any object with the method of `AsyncSubject`.
    """

    def __init__(self, subject: AsyncSubject[Given, When, Then]) -> None:
        self._subject = subject

    def given(self, *events: Given | Sequence[Given]) -> AsyncPast[Given, When, Then]:
        """Return the subject after these events. One argument may be a list or tuple of them."""
        return AsyncPast(self._subject, listed(events))

    def when(self, *stimuli: When | Sequence[When]) -> AsyncOutcome[Given, When, Then]:
        """Return the outcome of one or several stimuli without any past events."""
        return self.given().when(*stimuli)
