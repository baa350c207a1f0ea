"""Exported text stays text in spreadsheets and terminals, and an import restores it."""

import csv
import io
import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from calliope import Journal, UntypedEvent
from calliope.event_log import columns_of, export_csv, export_json_lines, reader_of
from calliope.event_log.csv_formulas import guarded, unguarded
from tests.unit.calliope.event_log.rows import events, file

TEXTS = ["Ada;=1+1;", "a\n=1", "a\r@b", "a\t+1", "a,-1", 'a;"=1"', "a; =1", " =1", "\uff1d1", "\n=1", "\x1b[2J\x9b2J\0"]


@pytest.mark.slow
@given(st.lists(st.sampled_from([*"'\u2060;,\t\r\n=- \"\x1ba", "u001b", "u2060"])).map("".join), st.sampled_from(",;"))
def test_every_text_is_restored(text, delimiter):
    assert unguarded(guarded(text, delimiter)) == text


def test_apostrophes_within_the_text_of_other_files_stay():
    assert [unguarded(text) for text in ("a;'=b", "['a','-']", "'=1")] == ["a;'=b", "['a','-']", "=1"]


@pytest.mark.anyio
@pytest.mark.parametrize("delimiter", ",;\t")
async def test_no_cell_is_a_formula_wherever_the_file_is_split(delimiter):
    data = {text: text for text in TEXTS}
    table, lines = io.StringIO(), io.StringIO()
    async with Journal.open("memory://") as journal:
        await journal.event_stream("a;=1", UntypedEvent).persist(UntypedEvent("b;=1", {**data, "list": ["c;=1;"]}))
        await export_csv(journal.records(event_type=UntypedEvent), table, delimiter=delimiter)
        await export_json_lines(journal.records(event_type=UntypedEvent), lines)
    for separator in ",;\t" if delimiter != "," else ";\t":
        cells = [cell for row in csv.reader(io.StringIO(table.getvalue()), delimiter=separator) for cell in row]
        assert [cell for cell in cells if re.match(r"\s*[=+\-@\uff1d]", cell)] == []
    assert not re.search("[\0\x1b\x9b\r]", table.getvalue() + lines.getvalue())
    for form, text, items in (("csv", table, '["c;=1;"]'), ("jsonl", lines, ["c;=1;"])):
        (event,) = events(reader_of(form)(file(text.getvalue()), columns_of(form, None, None, None)))
        assert (event[0], event[1], event[3]) == ("a;=1", "b;=1", {**data, "list": items})
