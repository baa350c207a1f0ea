"""State machines whose rules are coroutines, and whose stories Hypothesis draws as a whole (see `choices`).

Hypothesis's own state machines cannot await, so their journals would need an event loop in another thread. Those
thread switches, and a draw for each argument, would take longer than the steps.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

import anyio
from anyio.abc import TaskGroup
from hypothesis import HealthCheck, Phase, given, note, settings

from tests.property.choices import Choices, Plan, plans

Argument = Sequence[Any] | Callable[[Choices], Any]
"""The possible values of an argument, or a function that chooses one."""


@dataclass(frozen=True)
class Rule:
    """When a method can be a step, and how its arguments are chosen."""

    only_if: Callable[[Any], object] | None
    arguments: dict[str, Argument]
    weight: int

    def chosen(self, choices: Choices) -> dict[str, Any]:
        """Return a value for each argument."""
        return {name: each(choices) if callable(each) else choices.pick(each) for name, each in self.arguments.items()}


def rule(
    only_if: Callable[[Any], object] | None = None, *, weight: int = 1, **arguments: Argument
) -> Callable[[Any], Any]:
    """Mark a method as a step.

    `only_if` gets the machine, and returns whether the step is possible now. A `weight` of 2 makes it twice as likely.
    """

    def mark(method: Any) -> Any:
        method.rule = Rule(only_if, arguments, weight)
        return method

    return mark


class Machine:
    """Runs `begin`, random rules with `check` after each, and `end`. `close` runs in any case.

    Attributes:
        backend: the event loop.
        tasks: a group for background tasks; it is cancelled after `close`.
    """

    backend = "asyncio"
    tasks: TaskGroup

    async def begin(self, choices: Choices) -> None:
        """Open what the steps need."""

    async def check(self) -> None:
        """Check the invariants."""

    async def end(self) -> None:
        """Make the last checks."""

    async def close(self) -> None:
        """Close what is open."""


def run_machine(machine_type: type[Machine], *, examples: int, steps_max: int) -> None:
    """Run stories of 60 to 100 % of `steps_max` steps. A failure shrinks, and prints one line for each step."""
    rules = {name: method.rule for name in dir(machine_type) if hasattr(method := getattr(machine_type, name), "rule")}

    @settings(
        max_examples=examples,
        deadline=None,
        database=None,  # its key would be this function for every machine
        report_multiple_bugs=False,
        phases=[Phase.generate, Phase.shrink],
        suppress_health_check=list(HealthCheck),
    )
    @given(plans(steps_max * 3 // 5, steps_max))
    def run(plan: Plan) -> None:
        if error := anyio.run(_failure, machine_type(), rules, plan, backend=machine_type.backend):
            raise error

    run()


async def _failure(machine: Machine, rules: dict[str, Rule], plan: Plan) -> BaseException | None:
    """Tell a story and return its error. Raised inside the task group, it would arrive wrapped in a group."""
    failure = None
    async with anyio.create_task_group() as machine.tasks:
        try:
            await _tell(machine, rules, plan)
        except Exception as error:
            failure = error
        finally:
            await machine.close()
            machine.tasks.cancel_scope.cancel()
    return failure


async def _tell(machine: Machine, rules: dict[str, Rule], plan: Plan) -> None:
    names = _some_of(rules, plan.rest)
    await machine.begin(plan.rest)
    await machine.check()
    for choices in plan.steps:
        name = choices.pick([each for each in names if (only_if := rules[each].only_if) is None or only_if(machine)])
        arguments = rules[name].chosen(choices)
        note(f"{name}({', '.join(f'{key}={value!r}' for key, value in arguments.items())})")
        await getattr(machine, name)(**arguments)
        await machine.check()
    await machine.end()


def _some_of(rules: dict[str, Rule], choices: Choices) -> list[str]:
    """Return the rules of one story; one of them is always possible.

    Leaving rules out gives long series of the others, which reach other states (Groce et al., "Swarm Testing", 2012).
    """
    left_out = choices.below(4)
    always = choices.pick([name for name, each in rules.items() if each.only_if is None])
    names = [name for name in rules if choices.below(4) >= left_out or name == always]
    return [name for name in names for _ in range(rules[name].weight)]
