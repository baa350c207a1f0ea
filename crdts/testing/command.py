"""A command: a method of a replica and its arguments."""

from typing import Any, NamedTuple

from crdts.testing.rendering import rendered


class Command(NamedTuple):
    """Calls one method of a replica, and prints readably in a story.

    A command equals the plain pair `(method, args)`, so a strategy may produce either. It is callable, so it can also
    be the function that `ORMap.update` applies to a nested value. A lambda would not print readably there, and a
    specification could not see what it does::

        Command("update", ("basket", ORSet, Command("add", ("milk",))))

    Attributes:
        method: the name of a mutator of the type under test.
        args: its positional arguments.
    """

    method: str
    args: tuple[Any, ...] = ()

    def __call__(self, replica: Any) -> Any:
        """Run the command on `replica` and return the result of the method, its operation."""
        return getattr(replica, self.method)(*self.args)

    def __str__(self) -> str:
        return " ".join([self.method, ", ".join(map(rendered, self.args))]).rstrip()
