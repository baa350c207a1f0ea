"""What a type under test must offer, and the remedy in the error for a class that does not offer it."""

from collections.abc import Iterator
from contextlib import contextmanager

from crdts.testing.story import Discrepancy

_METHODS = ("apply", "merge", "copy", "to_bytes", "from_bytes", "stabilize")


@contextmanager
def naming_what_lacks(crdt_type: object) -> Iterator[None]:
    """Add the remedy to the error with which a plain class, or an object in place of a class, fails in the block.

    Nothing is refused in advance: a class need not derive from `Crdt`, and its objects can get methods in other ways.
    """
    try:
        yield
    except (TypeError, AttributeError, Discrepancy) as error:
        is_about_values = isinstance(error, Discrepancy) and not isinstance(error.__cause__, AttributeError)
        if not is_about_values and (remedy := _remedy(crdt_type)):
            error.args = (f"{error}\n{remedy}",)
        raise


def _remedy(crdt_type: object) -> str:
    if not isinstance(crdt_type, type):
        return f"check_convergence takes a class, such as GCounter, not {crdt_type!r:.100}."
    if missing := [name for name in _METHODS if not hasattr(crdt_type, name)]:
        return (
            f"{crdt_type.__name__} lacks these methods of a CRDT: {', '.join(missing)}. Derive it from crdts.Crdt, as"
            ' the page "Write a CRDT" of the manual shows.'
        )
    return ""
