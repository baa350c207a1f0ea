"""Makes a failing story short and simple."""

from collections.abc import Callable, Iterator
from dataclasses import replace

from replication.testing.application.steps import Step


def shorten(steps: list[Step], fails: Callable[[list[Step]], bool]) -> None:
    """Try shorter and simpler stories, until none of them fails. Each begins with the last one that failed."""
    size = max(1, len(steps) // 2)
    while True:
        before, end = steps, len(steps)
        while end > 0:  # leave out each run of `size` steps
            start = max(0, end - size)
            if fails(shorter := steps[:start] + steps[end:]):
                steps = shorter
            end = start
        if size == 1 and steps is before:
            while simpler := next(filter(fails, _simpler(steps)), None):
                steps = simpler
            if steps is before:
                return
        size = (size + 1) // 2


def _simpler(steps: list[Step]) -> Iterator[list[Step]]:
    for place, step in enumerate(steps):
        for gentler in _gentler(step):
            yield [*steps[:place], *gentler, *steps[place + 1 :]]
    # An argument changes in all calls at once, because a conflict often needs equal values.
    calls = [call for step in steps for call in (step, step.beside) if call is not None]
    for name in sorted({name for call in calls for name, index in call.choices.items() if index}):
        yield [_with_simplest(name, step) for step in steps]


def _gentler(step: Step) -> Iterator[list[Step]]:
    """Yield what could take the place of a step."""
    if step.fault is not None:
        yield [replace(step, fault=None)]
    if step.beside is not None:
        yield [replace(step, beside=None)]
        yield [replace(step, beside=None), replace(step.beside, delay_turns=0)]
    if step.kind == "crash":
        yield [replace(step, kind="restart")]


def _with_simplest(name: str, step: Step) -> Step:
    choices = {each: 0 if each == name else index for each, index in step.choices.items()}
    return replace(step, choices=choices, beside=step.beside and _with_simplest(name, step.beside))
