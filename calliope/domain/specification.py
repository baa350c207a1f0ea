"""`Specification`: a rule that can be combined with others, and that explains why it is not satisfied.

Based on Eric Evans and Martin Fowler, "Specifications" (1997), with reasons added.
"""

# ruff: noqa: UP046, UP047 - only a `TypeVar` can state a variance

from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, TypeVar

from calliope.domain.rejection import Rejection
from crdts.support.conversions import shown_non_text

__all__ = ["Specification", "Verdict", "specification"]

Candidate = TypeVar("Candidate")
Candidate_contra = TypeVar("Candidate_contra", contravariant=True)


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of checking a candidate.

    Attributes:
        is_satisfied: whether the candidate satisfies the specification.
        reasons: if it does not, why not; if it does, why its opposite (`~`) is not satisfied.
    """

    is_satisfied: bool
    reasons: tuple[str, ...]


class Specification(Generic[Candidate_contra]):
    """A rule that a candidate either satisfies or not. Create one with `specification`.

    `a & b` needs both, `a | b` needs at least one, `~a` needs that a is not satisfied. A combination gives the reasons
    of the rules that decided it: for `a & b` each rule that failed, for `a | b` both. Every rule is evaluated, even if
    the first one has decided, so that the caller gets all reasons at once. So each rule must be able to judge any
    candidate.

    Args:
        judge: returns the verdict on a candidate.
    """

    def __init__(self, judge: Callable[[Candidate_contra], Verdict]) -> None:
        self.judge = judge

    def is_satisfied_by(self, candidate: Candidate_contra) -> bool:
        """Return whether a candidate satisfies the specification."""
        return self.judge(candidate).is_satisfied

    def reasons(self, candidate: Candidate_contra) -> tuple[str, ...]:
        """Return why a candidate does not satisfy the specification, without repetition; empty if it does."""
        verdict = self.judge(candidate)
        return () if verdict.is_satisfied else verdict.reasons

    def check(self, candidate: Candidate_contra) -> None:
        """Raise an error unless a candidate satisfies the specification.

        Raises:
            Rejection: it does not; the rejection contains all reasons.
        """
        verdict = self.judge(candidate)
        if not verdict.is_satisfied:
            raise Rejection(*verdict.reasons)

    def __and__(self, other: Specification[Candidate_contra]) -> Specification[Candidate_contra]:
        if not isinstance(other, Specification):
            return NotImplemented
        return Specification(lambda candidate: _conjunction(self.judge(candidate), other.judge(candidate)))

    def __or__(self, other: Specification[Candidate_contra]) -> Specification[Candidate_contra]:
        if not isinstance(other, Specification):
            return NotImplemented
        return ~(~self & ~other)  # De Morgan's law, which gives the right reasons too

    def __invert__(self) -> Specification[Candidate_contra]:
        return Specification(lambda candidate: _opposite(self.judge(candidate)))


def specification(
    predicate: Callable[[Candidate], bool],
    reason: str | Callable[[Candidate], str],
    *,
    opposite: str | Callable[[Candidate], str] | None = None,
) -> Specification[Candidate]:
    """Return the specification for a predicate.

        positive = specification(lambda amount: amount > 0, lambda amount: f"{amount} is not positive")
        whole = specification(lambda amount: amount == int(amount), "only whole amounts are taken")
        (positive & whole).check(amount)

    Args:
        predicate: tells whether a candidate satisfies the specification.
        reason: why a candidate does not satisfy it: a sentence, or a function that makes one from the candidate.
        opposite: why a candidate does not satisfy `~specification`; by default "not: " and the reason.

    Raises:
        TypeError: an argument has the wrong type.
    """
    if not callable(predicate):
        raise TypeError(f"predicate must be callable, not {predicate!r}")
    for name, text in (("reason", reason), ("opposite", "" if opposite is None else opposite)):
        if not isinstance(text, str) and not callable(text):
            raise TypeError(f"{name} must be a str or a function that returns one, not {shown_non_text(text)}")

    def judge(candidate: Candidate) -> Verdict:
        if not predicate(candidate):
            return Verdict(is_satisfied=False, reasons=(_said(reason, candidate),))
        told = f"not: {_said(reason, candidate)}" if opposite is None else _said(opposite, candidate)
        return Verdict(is_satisfied=True, reasons=(told,))

    return Specification(judge)


def _said(reason: str | Callable[[Candidate], str], candidate: Candidate) -> str:
    return reason if isinstance(reason, str) else reason(candidate)


def _conjunction(one: Verdict, other: Verdict) -> Verdict:
    is_satisfied = one.is_satisfied and other.is_satisfied
    deciding = [verdict.reasons for verdict in (one, other) if verdict.is_satisfied == is_satisfied]
    return Verdict(is_satisfied, tuple(dict.fromkeys(reason for reasons in deciding for reason in reasons)))


def _opposite(verdict: Verdict) -> Verdict:
    return Verdict(not verdict.is_satisfied, verdict.reasons)
