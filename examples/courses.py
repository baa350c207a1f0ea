"""A course has limited seats, and a student may take two courses. One decision checks both rules.

python -m examples.courses
"""

import asyncio
from dataclasses import dataclass

from calliope import Journal, Query, event
from calliope.domain import Decider, Decisions, Rejection

SEATS = 3
COURSES_PER_STUDENT = 2


@dataclass(frozen=True)
class Subscribe:
    """The command."""

    student: str
    course: str


@event("courses.subscribed", tags=["student:{student}", "course:{course}"])
@dataclass(frozen=True)
class Subscribed:
    """The event. Its tags let a query find it by student and by course, whatever its stream."""

    student: str
    course: str


Subscriptions = tuple[Subscribed, ...]


def reads(command: Subscribe) -> list[Query]:
    """Select what the decision needs: the subscriptions of this student, and those to this course."""
    return [
        Query(tags=f"student:{command.student}", types=Subscribed),
        Query(tags=f"course:{command.course}", types=Subscribed),
    ]


def decide(command: Subscribe, known: Subscriptions) -> Subscribed | None:
    """Check the rules against the selected events."""
    subscribed = Subscribed(command.student, command.course)
    if subscribed in known:
        return None
    if sum(each.course == command.course for each in known) >= SEATS:
        raise Rejection(f"{command.course} is full")
    if sum(each.student == command.student for each in known) >= COURSES_PER_STUDENT:
        raise Rejection(f"{command.student} has enough courses")
    return subscribed


SUBSCRIBE = Decider[Subscriptions, Subscribe, Subscribed]((), decide, lambda known, new: (*known, new))


async def main() -> None:
    """Let four students ask for three courses, all at the same time."""
    async with Journal.open("memory://") as journal:
        decisions = Decisions(journal, SUBSCRIBE, Subscribed, reads=reads, stream=lambda c: f"course-{c.course}")

        async def subscribe(student: str, course: str) -> None:
            try:
                # The event is stored only if no selected event has come since the read. Otherwise it is decided again.
                await decisions.execute(Subscribe(student, course))
                print(f"{student} takes {course}")
            except Rejection as rejection:
                print(f"{student} does not get {course}: {rejection}")

        students, courses = ("ada", "ben", "eve", "joe"), ("art", "law", "math")
        await asyncio.gather(*[subscribe(student, course) for student in students for course in courses])


if __name__ == "__main__":
    asyncio.run(main())
