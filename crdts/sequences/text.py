"""Text that several replicas edit at once."""

from typing import Any, ClassVar

from crdts.causality.allowance import allowance
from crdts.causality.bounded import TooLargeError
from crdts.causality.clock import Clock, Renumbering
from crdts.causality.operation import Operation
from crdts.causality.wire import expect
from crdts.elements import identify
from crdts.elements.collecting import check_index
from crdts.errors import CrdtError
from crdts.sequences.rga import _Sequence
from crdts.sequences.runs.arguments import check_deletion, check_insertion, check_tidying
from crdts.sequences.runs.cursor import Cursor, cursor_at, index_of_cursor
from crdts.sequences.runs.lines import edits_by_lines
from crdts.support.conversions import shown_non_text
from crdts.support.shortening import shortened

_SHORT = 65_536
"""No limit refuses a text of this length."""


def _check_text(content: Any) -> None:
    expect(type(content) is str and len(content) > 0, "text")


def _check_count(count: object) -> None:
    if not isinstance(count, int) or isinstance(count, bool):
        raise TypeError(f"cannot delete {shortened(count, 100)} characters: the count must be an int")
    if count < 1:
        raise ValueError(f"cannot delete {count} characters: the count must be at least 1")


def _check_insertion(argument: Any) -> None:
    check_insertion(argument, _check_text)


class Text(_Sequence):
    """A text into which replicas insert, and from which they delete, at any place.

    It behaves like an `RGA` of its characters. Characters and indexes are Unicode code points. One operation inserts a
    whole string, which is stored as one run. Text typed character by character becomes one run too. So a text takes
    little more memory than its runs, and an edit takes O(log n) steps for n runs. `set` finds out what was edited.
    """

    __slots__ = ()

    _lends: ClassVar = False
    _actions: ClassVar = {"insert": _check_insertion, "delete": check_deletion, "tidy": check_tidying}

    @property
    def value(self) -> str:
        """The text."""
        return "".join(self._runs.contents())

    def insert(self, index: int, text: str) -> Operation:
        """Insert a string before the character now at an index, or at the end.

        Raises:
            IndexError: The index is not from 0 to the length; nothing has changed.
            TypeError: The index is not an int, or the text is not a str.
            ValueError: The text is empty or has a lone surrogate; nothing has changed.
        """
        is_usual = type(text) is str and text.isascii() and 0 < len(text) <= _SHORT
        if is_usual and type(index) is int and 0 <= index <= len(self._runs):
            return self._insert(index, text)  # the usual case of the checks below, without the time of their calls
        check_index(index, len(self._runs), "insert at")
        if not isinstance(text, str):
            raise TypeError(f"the text to insert must be a str, not {shown_non_text(text, 100)}")
        if not text:
            raise ValueError("the text to insert must not be empty")
        if len(text) > allowance().operation_bytes:  # checking it would encode it
            allowance().refuse_size()
        return self._insert(index, identify(text))

    def delete(self, index: int, n: int = 1) -> Operation:
        """Delete characters.

        Args:
            index: The index of the first.
            n: The number of characters, at least 1.

        Raises:
            IndexError: There are fewer characters from the index on; nothing has changed.
            TypeError: The index or the number is not an int.
            ValueError: The number is not positive; nothing has changed.
        """
        if type(index) is int and type(n) is int and 0 <= index < index + n <= len(self._runs):
            return self._delete(index, n)  # as in `insert`
        check_index(index, len(self._runs) - 1, "delete at")
        _check_count(n)
        if n > len(self._runs) - index:
            raise IndexError(f"cannot delete {n} characters at {index}: there are only {len(self._runs) - index}")
        return self._delete(index, n)

    def set(self, text: str) -> list[Operation]:
        """Replace the whole text by changing only the lines that differ, and in these only the words that differ.

        So concurrent changes to other lines and words stay intact.

        Use it when you know only the new text, such as after editing a file or a form field.

        Returns:
            The operations in order, or an empty list if nothing differs.

        Raises:
            TypeError: It is not a str.
            ValueError: It has a lone surrogate; nothing has changed.
        """
        if not isinstance(text, str):
            raise TypeError(f"the new text must be a str, not {shown_non_text(text, 100)}")
        operations: list[Operation] = []
        old = str(self)
        if len(text) - len(old) > (bytes_max := allowance().total_bytes):  # comparing would take long
            raise TooLargeError(f"an update has at most {bytes_max} bytes, not {len(text) - len(old)} or more")
        for start, stop, inserted in reversed(edits_by_lines(old, identify(text))):
            if start < stop:
                operations += self._replace(start, stop, inserted)
            elif start == 0 or old[start - 1] == "\n":  # new lines stay before words that a peer puts at this place
                operations.append(self._insert(start, inserted, hangs_right=inserted.endswith("\n")))
            else:
                operations.append(self._insert(start, inserted))
        return operations

    def cursor(self, index: int) -> Cursor:
        """Return a cursor for the place before the character now at an index, or for the end.

        Raises:
            IndexError, TypeError: The index is not an int from 0 to the length.
            CrdtError: The text is inside a map or list that is being updated; call `part` afterwards. Or it comes from
                a node's `get` or from a shared node, and a character beside the cursor is not submitted yet.
        """
        return self._cursor_under(self._clock, index)

    def _cursor_under(self, clock: object, index: int) -> Cursor:
        """Do `cursor`, given the clock of the outermost value. Only its listener knows what is not submitted yet."""
        check_index(index, len(self._runs), "put a cursor at")
        if not isinstance(clock, Clock):
            raise CrdtError(
                f"a {self.type_name} inside a map or list gives cursors only through `part` of the outermost value, "
                "and not while `update` of that value runs"
            )
        cursor = cursor_at(self._runs, index)
        listener: object = clock.listener
        own = [each[1] for each in cursor if each is not None and each[0] == clock.replica_id]
        if isinstance(listener, Renumbering) and any(map(listener.may_renumber, own)):
            raise CrdtError(f"the text at {index} has no lasting identity yet: submit it with `update` first")
        return cursor

    def index_of(self, cursor: Cursor | list[Any]) -> int | None:
        """Return the index at which a cursor is now: directly after its left neighbour, or where that one was.

        If an undo on any replica has brought the neighbour back, the cursor follows it.

        Args:
            cursor: A cursor, or the list that JSON or msgpack made of one.

        Returns:
            None if both neighbours are unknown here: they were deleted and tidied away, or have not arrived yet.

        Raises:
            TypeError: It is not a valid cursor.
        """
        return index_of_cursor(self._runs, cursor)

    def _replace(self, start: int, stop: int, text: str) -> list[Operation]:
        """Replace characters. The new text hangs on the first of them, so it stays behind concurrent new lines."""
        inserted = [self._insert(start, text, hangs_right=False)] if text else []
        return [*inserted, self._delete(start + len(text), stop - start)]

    def __str__(self) -> str:
        return "".join(self._runs.contents())

    @staticmethod
    def _merged(contents: list[Any]) -> Any:
        return "".join(contents)

    _check_content = staticmethod(_check_text)
