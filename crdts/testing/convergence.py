"""`check_convergence` tests a CRDT with one call."""

from collections.abc import Callable
from typing import Any

from hypothesis import Phase
from hypothesis import strategies as st

from crdts.errors import InsufficientRightsError
from crdts.testing.cluster import Cluster
from crdts.testing.examples import run_examples
from crdts.testing.history import History
from crdts.testing.interface import naming_what_lacks
from crdts.testing.laws import check_laws, check_settled
from crdts.testing.scripts.search import search
from crdts.testing.scripts.second_process import is_second_process
from crdts.testing.scripts.subject import Subject
from crdts.testing.steps import Commands, Draw, Steps
from crdts.testing.story import Discrepancy

type Specification = Callable[[History], Any]

REFUSALS: tuple[type[Exception], ...] = (IndexError, InsufficientRightsError)

# How often each step is taken, relative to the others. Hypothesis shrinks towards the first entry: no step.
_WEIGHTS = {
    "none": 1,
    "issue": 10,
    "deliver": 6,
    "merge": 3,
    "catch_up": 2,
    "catch_up_all": 1,
    "stabilize": 3,
    "stabilize_late": 1,
    "tidy": 2,
    "deliver_as_bytes": 2,
    "deliver_again": 1,
    "deliver_early": 1,
    "read_back": 1,
    "leave_behind": 1,
    "merge_former": 1,
}
_KIND = st.sampled_from([kind for kind, weight in _WEIGHTS.items() for _ in range(weight)])


def check_convergence(
    crdt_type: type[Any],
    commands: Commands,
    *,
    specification: Specification | None = None,
    replicas: int = 3,
    refusals: tuple[type[Exception], ...] = REFUSALS,
    max_examples: int = 100,
    max_steps: int = 40,
    seed: int | None = None,
) -> None:
    """Check that replicas of a type converge, whatever commands they run and however operations and states reach them.

    First it plays scripts of calls. Most have two to six calls, and it tries every order in which their operations can
    arrive, with merges and restarts in between. Some have many calls, or five writers. A type that derives from `Crdt`
    also meets what a node does: a clock, an `ORMap`, changes of an outdated copy, a new log, the deletion of its key,
    and a second process with another `PYTHONHASHSEED`. That process imports the module of the type.

    Then it takes random walks over a few replicas. Their steps are commands; deliveries of operations in any causal
    order, as objects or as bytes, repeated, or too early; merges of present and former states; stabilisation at
    causally stable versions; restarts from bytes; and copies. At the end, every replica and a new one receive
    everything. After every step, this function checks that:

    * replicas that have seen the same commands have the same version, the same value (compared as it prints, so `1`
      differs from `True`) and, after they are stabilised as far as possible, the same state. So operations and states
      give the same result. Every example also checks on copies that `merge` is idempotent, commutative and associative;
    * the value is the one that the specification gives for the visible history;
    * two elements of a list or text, also inside maps and lists, never change their order unless one is moved;
    * `apply` returns False for a duplicate and raises `CausalityError` for a gap, and changes nothing in both cases;
    * `stabilize`, `tidy`, `copy`, and encoding and decoding keep version, value and state;
    * only the replica that took the step has changed.

    Args:
        crdt_type: the type; `crdt_type(replica_id)` makes an empty replica. It offers `apply`, `merge`, `copy`,
            `to_bytes`, `from_bytes`, `stabilize`, `version`, `value` and `==`, as the types of `crdts` do.
            A class that derives from `Crdt` inherits all of these but `value`.
        commands: a strategy for one command, a pair of a method's name and its arguments such as `("add", ("milk",))`.
            If the possible commands depend on the value (such as positions in a list), pass a function from the replica
            to such a strategy. The method returns its operation, or None if there was nothing to do.
        specification: a pure function from the visible `History` to the value that belongs to it. If the type allows
            several values (such as any order of concurrent insertions), it may return a predicate on the value instead.
        replicas: the number of replicas in a walk, 2 to 26.
        refusals: the exceptions with which a method may reject a command; a rejected command must change nothing.
        max_examples: the number of random walks. The number of scripts grows with it, up to that for 1,000 walks.
            Below 100, there is no second process.
        max_steps: the maximum number of steps in a walk, and of calls in a script.
        seed: makes the stories the same in every run. Without it, the active Hypothesis profile decides: by default
            each run tries new ones; if the variable `CI` is set, every run tries the same ones (profile `ci`).

    Raises:
        Discrepancy: an `AssertionError` whose text is the shortest story found in which a promise is broken,
            followed by the rule that the type has probably broken.
        TypeError: `commands` produced a value that is not a command.
    """
    if is_second_process():  # it imports the module of the type, which may call this function
        return
    with naming_what_lacks(crdt_type):
        search(Subject(crdt_type, commands, specification, replicas, refusals), max_examples, max_steps, seed)

    def report(discrepancy: Discrepancy | None) -> None:
        if discrepancy is not None:
            raise Discrepancy(*discrepancy.args) from discrepancy.__cause__

    walks = _discrepancies(crdt_type, commands, specification, replicas, refusals, max_steps)
    # The phase `explain` traces every line, which is ten times slower.
    run_examples(walks, report, max_examples, seed, (Phase.generate, Phase.shrink))


@st.composite
def _discrepancies(
    draw: Draw,
    crdt_type: type[Any],
    commands: Commands,
    specification: Specification | None,
    replicas: int,
    refusals: tuple[type[Exception], ...],
    max_steps: int,
) -> Discrepancy | None:
    cluster = Cluster(crdt_type, replicas=replicas, specification=specification, refusals=refusals)
    try:
        _walk(cluster, Steps(cluster, commands, draw), draw, max_steps)
    except Discrepancy as discrepancy:
        return discrepancy
    return None


def _walk(cluster: Cluster, steps: Steps, draw: Draw, max_steps: int) -> None:
    step = _step(steps)
    for _ in range(draw(st.integers(0, max_steps))):
        draw(step)
    check_laws(cluster)
    check_settled(cluster, steps.choose)


@st.composite
def _step(draw: Draw, steps: Steps) -> None:
    """Take one step. Each step is a separate strategy, so that Hypothesis removes whole steps when it shrinks."""
    kind = draw(_KIND)
    if kind != "none":
        getattr(steps, kind)()
