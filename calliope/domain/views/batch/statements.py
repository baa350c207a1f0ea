"""Keeps one SQLAlchemy statement for each SQL text and t-string: only writes of the same object are sent as one."""

from functools import lru_cache
from string.templatelib import Interpolation, Template

from calliope.domain.views.engines.together import PlainText
from calliope.runtime.sql_templates import with_named_parameters


@lru_cache(maxsize=256)
def statement_for(sql: str) -> PlainText:
    """Return the statement for SQL with `:names`."""
    return PlainText(sql)


@lru_cache(maxsize=256)
def prepared(strings: tuple[str, ...], dialect: str) -> tuple[PlainText, tuple[str, ...]] | None:
    """Return the statement for the strings of a t-string that nests no other, and the name of each interpolation.

    Return None if an interpolation is in a comment, and so has no name.
    """
    parts = [part for string in strings for part in (Interpolation(None), string)]
    sql, values = with_named_parameters(Template(*parts[1:]), {}, dialect)
    return (PlainText(sql), tuple(values)) if len(values) == len(strings) - 1 else None
