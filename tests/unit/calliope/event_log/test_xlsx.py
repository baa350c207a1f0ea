"""Workbooks give the events of the same table in CSV, or an error that names the problem."""

import io
import zipfile
from datetime import date

import pytest
from openpyxl.xml.constants import SHARED_STRINGS, SHEET_MAIN_NS

from calliope.event_log.reading import xlsx_archive
from tests.unit.calliope.event_log.rows import error_of, events, file
from tests.unit.calliope.event_log.workbooks import HEADER, ROW, SHEET, edited, read, workbook


@pytest.mark.parametrize(
    ("value", "text"), [(10.5, "10.5"), (3.0, "3"), (True, "TRUE"), (date(2026, 3, 2), "2026-03-02"), ("007", "007")]
)
def test_cells_become_text(value, text):
    content = workbook(Notes=[["about"]], Log=[["Orders"], [], [name.title() for name in HEADER], [*ROW, value]])
    assert events(read(content)) == [("17", "Paid", "2026-03-02T09:15:00", {"value": text})]


def test_a_wrong_size_of_the_sheet_loses_no_rows():
    content = edited(workbook(Log=[HEADER, ROW, [], ROW]), SHEET, b'ref="A1:D4"', b'ref="A1"')
    assert [row.line for row in read(content)] == [2, 4]


def test_dates_in_text_follow_the_others():
    content = workbook(Log=[HEADER, [1, "Paid", "3/2/2026"], [1, "Sent", "3/13/2026"]])
    assert [event[2] for event in events(read(content))] == ["2026-03-02", "2026-03-13"]


def test_one_of_several_sheets_must_be_named():
    content = workbook(March=[HEADER, ROW], April=[HEADER, ROW, ROW])
    error = error_of(read(content))
    assert (error.option, "'March', 'April'" in error.reason) == ("sheet", True)
    assert len(events(read(content, sheet="April"))) == 2
    assert "has no sheet 'May'" in error_of(read(content, sheet="May")).reason


def test_a_formula_needs_its_result():
    content = workbook(Log=[HEADER, [*ROW, "=1+1"]])
    assert "the formula in cell D2 has no stored result" in error_of(read(content)).reason
    empty = b"<v />" if b"<v />" in zipfile.ZipFile(file(content)).read(SHEET) else b"<v></v>"
    assert events(read(edited(content, SHEET, empty, b"<v>2</v>")))[0][3] == {"value": "2"}


def test_damage_is_an_error():
    content = workbook(Log=[HEADER, ROW])
    entities = edited(content, SHEET, b"<worksheet", b'<!DOCTYPE a [<!ENTITY b "c">]><worksheet')
    for damaged in (b"", b"order,activity", content[:-30], entities, edited(content, SHEET, b"</sheetData>", b"")):
        assert "workbook that cannot be read" in error_of(read(damaged)).reason


def test_shared_texts_are_read_and_bounded(monkeypatch):
    kind = b"application/vnd.openxmlformats-officedocument.spreadsheetml.sharedStrings+xml"
    listed = b'<Override PartName="/xl/texts.xml" ContentType="%s"/><Override' % kind
    content = edited(workbook(Log=[HEADER, [*ROW, 1]]), "[Content_Types].xml", b"<Override", listed)
    saved = io.BytesIO(edited(content, SHEET, b'r="D2" t="n"', b'r="D2" t="s"'))
    texts = f"<si><t>{'a' * 200_000}</t></si><si><r><t>two_x000D_</t></r><r><t>lines</t></r></si>"
    with zipfile.ZipFile(saved, "a") as archive:
        archive.writestr("xl/texts.xml", f'<sst xmlns="{SHEET_MAIN_NS}">{texts}</sst>')
    monkeypatch.setattr(xlsx_archive, "KEPT_BYTES_MAX", 10_000_000)
    assert events(read(saved.getvalue()))[0][3] == {"value": "two\rlines"}
    monkeypatch.setattr(xlsx_archive, "KEPT_BYTES_MAX", 200_000)
    assert "bytes of memory" in error_of(read(saved.getvalue())).reason


def with_shared_text(stored):
    content = edited(workbook(Log=[HEADER, [*ROW, 0]]), SHEET, b'r="D2" t="n"', b'r="D2" t="s"')
    with zipfile.ZipFile(file(content)) as source:
        if "xl/sharedStrings.xml" in source.namelist():  # older versions of openpyxl share all texts
            count = source.read("xl/sharedStrings.xml").count(b"<si>")
            content = edited(content, SHEET, b'r="D2" t="s"><v>0', b'r="D2" t="s"><v>%d' % count)
            return edited(content, "xl/sharedStrings.xml", b"</sst>", f"<si><t>{stored}</t></si></sst>".encode())
    listed = f'<Override PartName="/xl/sharedStrings.xml" ContentType="{SHARED_STRINGS}"/></Types>'
    saved = io.BytesIO(edited(content, "[Content_Types].xml", b"</Types>", listed.encode()))
    with zipfile.ZipFile(saved, "a") as target:
        target.writestr("xl/sharedStrings.xml", f'<sst xmlns="{SHEET_MAIN_NS}"><si><t>{stored}</t></si></sst>')
    return saved.getvalue()


@pytest.mark.parametrize(
    ("stored", "shown"), [("a_x005F_x1200_b", "a_x1200_b"), ("a_x000D_b", "a\rb"), ("box005F_1", "box005F_1")]
)
def test_a_text_is_unescaped_once(stored, shown):
    for content in (with_shared_text(stored), workbook(Log=[HEADER, [*ROW, stored]])):
        assert events(read(content))[0][3] == {"value": shown}


@pytest.mark.slow
def test_the_heights_of_rows_take_no_room(monkeypatch):
    row = b'<row customFormat="false" ht="12.8" hidden="false" customHeight="false" outlineLevel="0"/>'
    content = edited(workbook(Log=[HEADER, ROW]), SHEET, b"</sheetData>", row * 5_000 + b"</sheetData>")
    monkeypatch.setattr(xlsx_archive, "KEPT_BYTES_MAX", 3_000_000)
    assert len(events(read(content))) == 1


def test_a_row_that_is_out_of_order_is_not_left_out():
    content = edited(workbook(Log=[HEADER, ROW, ROW]), SHEET, b'<row r="2"', b'<row r="5"')
    assert "its row 3 follows row 5" in error_of(read(content)).reason


def test_the_parts_of_a_formatted_text_make_no_escape_together():
    parts = b"<r><t>a_x12</t></r><r><t>00_b</t></r><rPh sb='0' eb='1'><t>how to say it</t></rPh>"
    shared = edited(with_shared_text("?"), "xl/sharedStrings.xml", b"<t>?</t>", parts)
    inline = edited(workbook(Log=[HEADER, [*ROW, 0]]), SHEET, b't="n"><v>0</v>', b't="inlineStr"><is>%s</is>' % parts)
    assert [events(read(content))[0][3] for content in (shared, inline)] == [{"value": "a_x1200_b"}] * 2


def test_the_result_of_a_formula_is_unescaped():
    content = edited(workbook(Log=[HEADER, [*ROW, 0]]), SHEET, b't="n"><v>0<', b't="str"><f>A1</f><v>a_x000D_b<')
    assert events(read(content))[0][3] == {"value": "a\rb"}


def test_an_emoji_can_be_two_escapes():
    assert events(read(with_shared_text("_xD83D__xDE00_")))[0][3] == {"value": "😀"}
    assert error_of(read(with_shared_text("_xD83D_"))).line == 2


@pytest.mark.parametrize(
    ("format_id", "number", "text"),
    [(14, 20260302, "20260302"), (31, 46000, "2025-12-09"), (32, 0.5, "12:00:00"), (46, 1.5, "1 day, 12:00:00")],
    ids=["too large for a date", "a Chinese or Japanese date", "such a time", "a duration"],
)
def test_a_number_with_the_format_of_a_date(format_id, number, text):
    content = edited(workbook(Log=[HEADER, [*ROW, number]]), SHEET, b'r="D2"', b'r="D2" s="2"')
    content = edited(content, "xl/styles.xml", b"</cellXfs>", b'<xf numFmtId="%d"/></cellXfs>' % format_id)
    assert events(read(content))[0][3] == {"value": text}
