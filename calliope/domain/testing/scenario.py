"""`Scenario`: describes a test as a past, a stimulus and the expected outcome."""

from collections.abc import Callable, Sequence
from typing import Any, overload

from calliope.domain.aggregates.decider import Decider
from calliope.domain.rejection import Rejection
from calliope.domain.testing.story import Story
from calliope.domain.testing.subjects import DeciderSubject, DecisionSubject, Subject
from calliope.streams.conditional.query import Query


class Outcome[Then]:
    """The outcome of a stimulus. Nothing is checked until you call `then` or `rejected`.

    Args:
        story: what happened to the subject.
        actual: the actual outcome.
        error: the error that was raised instead.
    """

    def __init__(self, story: Story, actual: Sequence[Then], error: Exception | None) -> None:
        self._story = story
        self._actual = actual
        self._error = error

    def then(self, *expected: Then | Sequence[Then]) -> None:
        """Check that this is exactly the outcome, in this order. Without arguments, check that nothing happened.

        Raises:
            AssertionError: the outcome is different.
            Exception: the error that the subject raised, with the story as a note.
        """
        __tracebackhide__ = True
        self._story.check_no_error(self._error)
        self._story.check_outcome(self._actual, listed(expected))

    def rejected(self, *reasons: str, error: type[Exception] = Rejection) -> None:
        """Check that the subject has rejected the stimulus.

        Args:
            reasons: exactly these reasons, in this order; without arguments, any reasons. For an error that is not a
                `Rejection`, the reason is its message.
            error: the class of the error, or a base class.

        Raises:
            AssertionError: it was not rejected, or for other reasons.
            Exception: the subject raised an error of another class.
        """
        __tracebackhide__ = True
        self._story.check_rejection(self._actual, self._error, reasons, error)


class Past[Given, When, Then]:
    """A subject with a past.

    Args:
        subject: the subject of the scenario.
        given: the past events.
    """

    def __init__(self, subject: Subject[Given, When, Then], given: Sequence[Given]) -> None:
        self._subject = subject
        self._given = given

    def when(self, *stimuli: When | Sequence[When]) -> Outcome[Then]:
        """Return the outcome of one or several stimuli, such as commands, one after the other."""
        came = listed(stimuli)
        story = Story(self._given, came)
        try:
            return Outcome(story, self._subject.outcome(self._given, came), None)
        except Exception as error:
            return Outcome(story, (), error)

    def then(self, *expected: Then | Sequence[Then]) -> None:
        """Check the outcome of the past alone, such as the view of a projection."""
        __tracebackhide__ = True
        self.when().then(*expected)


class Scenario[Given, When, Then]:
    """Describes the expected behaviour of a subject. It has no state, so a test module needs only one.

    Args:
        subject: a decider, or any object with the method of `Subject`.
        reads: as for `Decisions`. A command then sees only the events that its queries select.
    """

    @overload
    def __init__[Event, Command](
        self: Scenario[Event, Command, Event],
        subject: Decider[Any, Command, Event],
        *,
        reads: Callable[[Command], Query | Sequence[Query]] | None = None,
    ) -> None: ...
    @overload
    def __init__(self, subject: Subject[Given, When, Then]) -> None: ...
    def __init__(self, subject: Any, *, reads: Callable[[Any], Query | Sequence[Query]] | None = None) -> None:
        if isinstance(subject, Decider):
            subject = DeciderSubject(subject) if reads is None else DecisionSubject(subject, reads)
        elif reads is not None:
            raise TypeError(f"reads needs a Decider as the subject, not {type(subject).__name__}")
        self._subject: Subject[Given, When, Then] = subject

    def given(self, *events: Given | Sequence[Given]) -> Past[Given, When, Then]:
        """Return the subject after these events. One argument may be a list or tuple of them."""
        return Past(self._subject, listed(events))

    def when(self, *stimuli: When | Sequence[When]) -> Outcome[Then]:
        """Return the outcome of one or several stimuli without any past events."""
        return self.given().when(*stimuli)


def listed(arguments: Sequence[Any]) -> list[Any]:
    """Return the arguments, or the elements of a single list or tuple. Events and commands are never such."""
    if len(arguments) == 1 and isinstance(arguments[0], (list, tuple)):
        return list(arguments[0])
    return list(arguments)
