"""Tells whether a suspended coroutine cleans up, so that neither a cancellation nor a lost race interrupts it there.

Otherwise a cancellation that arrives just before `finally: await run.step(unlock)` would skip that step. Python shows
a running `except` block in `sys.exception()`, but nothing shows a `finally` block that is reached without an error.
So this reads the code's table of exception handlers. The source would be easier to read, but a frozen program has none,
and a deployment replaces it under a running worker.

The compiler emits a `finally` block twice, once as a handler. That handler is the one that neither tests nor discards
its exception. Both copies have the same lines.
"""

import dis
from functools import lru_cache
from itertools import pairwise
from types import CodeType
from typing import Any

_CODES_REMEMBERED_MAX = 1_024

_TESTS = ("CHECK_EXC_MATCH", "CHECK_EG_MATCH", "WITH_EXCEPT_START")


def is_cleaning_up(coroutine: Any) -> bool:
    """Return whether a coroutine, or one that it awaits, waits in a `finally` block or in `__aexit__`."""
    while (frame := getattr(coroutine, "cr_frame", None)) is not None:
        if frame.f_code.co_name == "__aexit__" or frame.f_lineno in final_lines(frame.f_code):
            return True
        coroutine = coroutine.cr_await
    return False


@lru_cache(_CODES_REMEMBERED_MAX)
def final_lines(code: CodeType) -> frozenset[int | None]:
    """Return the lines with an `await` inside a `finally` block."""
    bytecode = dis.Bytecode(code)
    entries = bytecode.exception_entries  # type: ignore[attr-defined] # typeshed lacks it
    handler_at = {offset: each.target for each in entries for offset in range(each.start, each.end, 2)}
    steps = list(bytecode)
    # A handler begins with PUSH_EXC_INFO. Its instructions are those that one further handler covers.
    begins = [(each.offset, then.opname) for each, then in pairwise(steps) if each.opname == "PUSH_EXC_INFO"]
    cover_of = {offset: handler_at[offset] for offset, _ in begins}
    finals = {cover_of[offset] for offset, then in begins if then != "POP_TOP"}  # POP_TOP: a bare `except`
    finals -= {handler_at.get(each.offset) for each in steps if each.opname in _TESTS}

    def is_final(offset: int) -> bool:
        if (handler := handler_at.get(offset)) is None:
            return False
        return handler in finals or is_final(cover_of.get(handler, handler))  # a `try` block is not in its handler

    return frozenset([each.line_number for each in steps if each.opname == "YIELD_VALUE" and is_final(each.offset)])
