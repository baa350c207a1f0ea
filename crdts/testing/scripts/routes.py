"""Reach every state that the operations of a script allow, by every route, and compare the results.

A replica can hold any set of operations that contains the past of each. The first route to such a set defines its
state. Every other route must give the same: another order of delivery, a merge of two states, or a restart or a
stabilisation on the way. The end of a story alone would not do: a later call often hides what two earlier ones did.

The search works on bare copies and tells no story, which is several times faster. If a route looks wrong, the stage
takes it again step by step. Only that decides, and it raises the `Discrepancy`.
"""

from itertools import permutations
from random import Random
from typing import Any, NamedTuple

from crdts.testing.history import Issued
from crdts.testing.member import Member
from crdts.testing.rendering import rendered
from crdts.testing.scripts.stage import Stage
from crdts.testing.states import have_one_state

_EXHAUSTIVE_MAX = 6
"""Up to this number of operations, every order of delivery is tried. Beyond it, two opposite orders are."""

_ALL_MAX = 60
"""The number of merges, restarts and stabilisations that are tried in a search without chance."""


class _State(NamedTuple):
    """A replica, and the steps that have led to it from an empty one."""

    member: Member
    route: Route


type Step = Issued | _State | str
"""An operation to apply, a state to merge, or "restart" or "stabilize"."""

type Route = tuple[Step, ...]


class Routes:
    """The states of a script that a stage has played.

    Args:
        stage: the stage.
        random: chooses a few of the merges and restarts, since similar scripts try the others. None: all are tried.
    """

    def __init__(self, stage: Stage, random: Random | None) -> None:
        self._stage = stage
        self._states = {0: _State(stage.newcomer("new"), ())}
        self._random = random

    def check(self) -> None:
        """Try the routes. Deliveries come first, so that a merge is blamed only if the operations agree."""
        if len(self._stage.issued) <= _EXHAUSTIVE_MAX:
            self._deliver_in_all_orders()
        else:
            self._deliver_in_opposite_orders()
        states = list(self._states.values())[1:]
        count = min(len(self._stage.issued), 6)
        for state in self._some(states, count // 2 + 1):
            self._take(state, "restart")
        for state in self._some(states, count // 2) if self._stage.can_fold else ():
            self._take(state, "stabilize")
        concurrent = [(one, other) for one, other in permutations(states, 2) if _are_concurrent(one, other)]
        for one, other in self._some(concurrent, 6 if count <= 3 else 18):
            self._take(one, other)

    def _some(self, items: list[Any], most: int) -> list[Any]:
        if self._random is None:
            return items[:: len(items) // _ALL_MAX + 1]
        if len(items) <= most:
            return items
        return [items[place] for place in sorted(self._random.sample(range(len(items)), most))]

    def _deliver_in_all_orders(self) -> None:
        waiting = [0]
        for seen in waiting:  # grows meanwhile
            for issued in self._stage.deliverable(self._states[seen].member):
                self._take(self._states[seen], issued)
                if (reached := seen | 1 << issued.index) in self._states and reached not in waiting:
                    waiting.append(reached)

    def _deliver_in_opposite_orders(self) -> None:
        for prefer in (min, max):
            state = self._states.get(0)
            while state is not None and (ready := self._stage.deliverable(state.member)):
                issued = prefer(ready, key=lambda each: each.replica_id)
                self._take(state, issued)
                state = self._states.get(state.member.seen | 1 << issued.index)

    def _take(self, start: _State, step: Step) -> None:
        """Take a step on a copy of a state. If the result is wrong, tell its story."""
        route = [*start.route, step]
        member = Member("new", None, start.member.seen, "")
        try:
            member.replica = start.member.replica.copy("new")
            member.replica.value  # noqa: B018 - fills a cache, which the step must then drop
            self._step(member, step)
            is_right = rendered(start.member.replica.value) == start.member.shown and self._is_right(member, route)
            if is_right and not isinstance(step, Issued):
                is_right = self._goes_on_right(member, route)
        except Exception:
            is_right = False
        if not is_right:
            self._tell(tuple(route), member.seen)

    def _step(self, member: Member, step: Step) -> None:
        replica = member.replica
        if isinstance(step, Issued):
            replica.apply(self._stage.received(step))
            member.seen |= 1 << step.index
        elif isinstance(step, _State):
            replica.merge(step.member.replica)
            member.seen |= step.member.seen
        elif step == "restart":
            member.replica = type(replica).from_bytes(replica.to_bytes(), member.name)
        else:
            replica.stabilize(self._stage.stable_version(member.seen))

    def _is_right(self, member: Member, route: list[Step]) -> bool:
        member.shown = rendered(member.replica.value)
        if member.seen in self._states:
            first = self._states[member.seen].member
            return member.shown == first.shown and have_one_state(
                member.replica, first.replica, lambda: self._stage.stable_version(member.seen)
            )
        if not isinstance(route[-1], Issued):  # only deliveries define a state
            return True
        self._states[member.seen] = _State(member, tuple(route))
        return self._stage.is_as_specified(member)

    def _goes_on_right(self, member: Member, route: list[Step]) -> bool:
        """Deliver the remaining operations. They show if the last step has lost something that `==` does not see."""
        for issued in self._stage.issued:
            if not member.seen >> issued.index & 1:
                route.append(issued)
                self._step(member, issued)
                first = self._states.get(member.seen)
                if first is not None and rendered(member.replica.value) != first.member.shown:
                    return False
        return True

    def _tell(self, route: Route, seen: int) -> None:
        """Take the first route to a state and the suspicious one. If they agree, try again with copies in between."""
        first = self._states.get(seen)
        for copies in (False, True):
            with self._stage.aside():
                if first is not None and first.route != route and not self._stage.has_witness(seen):
                    self._told("x", first.route, copies=False)
                self._told("y", route, copies=copies)

    def _told(self, name: str, route: Route, *, copies: bool) -> Member:
        stage = self._stage
        member = stage.newcomer(name)
        stage.story.add(f"{name} is a new replica")
        for step in route:
            if copies:
                stage.leave_behind(member)
            if isinstance(step, Issued):
                stage.deliver(member, step)
            elif isinstance(step, _State):
                stage.merge(member, self._told("z", step.route, copies=False))
            elif step == "restart":
                stage.read_back(member)
            else:
                stage.stabilize(member)
        return member


def _are_concurrent(one: _State, other: _State) -> bool:
    mine, theirs = one.member.seen, other.member.seen
    return bool(mine & ~theirs and theirs & ~mine)
