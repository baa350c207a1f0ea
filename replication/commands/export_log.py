"""`calliope export`: writes the events of a journal, or a collection, as JSON lines, msgpack, CSV or TSV."""

import os
import re
import shutil
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from io import TextIOWrapper
from itertools import count
from pathlib import Path
from typing import BinaryIO

import anyio
import click
from click.core import ParameterSource

from calliope.errors import CalliopeError
from calliope.event_log import Columns, ExportError, export_csv, export_json_lines, export_msgpack, form_of
from calliope.event_log.columns import EXACT_JSON_LINES
from calliope.events.codec import UntypedEvent
from calliope.events.recorded_event import RecordedEvent
from calliope.flow.source import Source
from calliope.journal import Journal
from calliope.retention.ledger import LEDGER_ID
from calliope.stores.files import open_private
from calliope.stores.opening import path_of
from replication.commands.journals import (
    archive_option,
    checked_arguments,
    chosen,
    existing,
    is_sqlite_file,
    journal_option,
    skip_removed_option,
)
from replication.commands.output import counted, note, progress
from replication.commands.output.key_notes import mention_keys
from replication.commands.output.progress import STEP
from replication.commands.output.record_export import RecordExport
from replication.keys.arguments import checked_key

FORMS = ("jsonl", "csv", "tsv", "msgpack")

_NOT_WRITTEN = (".xes", ".xlsx", ".xls", ".ods", ".gz")
"""Suffixes of formats that this command cannot write. Other programs could not open such a file if it contained JSON
lines."""

_LEFT_OUT = (
    "Not exported: {}. `--collection NAME` exports records. `calliope backup JOURNAL FOLDER` saves keys and records,"
    " and `calliope ui JOURNAL` shows them."
)

Records = Source[RecordedEvent[UntypedEvent]]


@click.command("export")
@click.argument("named", metavar="[JOURNAL]", required=False)
@journal_option
@click.option("--collection", metavar="NAME", help="Export the records of this collection, and no events.")
@click.option("--stream", metavar="STREAM", help="Only the events of this stream.")
@click.option("--prefix", default="", metavar="PREFIX", help="Only streams whose ids begin with this text.")
@click.option(
    "--type", "types", multiple=True, metavar="TYPE", help="Only events of this type; repeat for several types."
)
@click.option(
    "--tag", "tags", multiple=True, metavar="TAG", help="Only events with this tag; repeat to require several tags."
)
@click.option(
    "--format",
    "form",
    type=click.Choice(FORMS),
    help="[default: by the suffix of the output file, or jsonl]",
)
@click.option(
    "--output",
    "-o",
    metavar="FILE",
    help="The output file, which appears when it is complete. [default: standard output]",
)
@click.option("--stream-column", default="stream", show_default=True, metavar="C", help="The column of the stream id.")
@click.option("--type-column", default="type", show_default=True, metavar="C", help="The column of the event type.")
@click.option("--time-column", default="time", show_default=True, metavar="C", help="The column of the time.")
@archive_option
@skip_removed_option
def export_log(
    named: str | None,
    journal: str | None,
    collection: str | None,
    stream: str | None,
    prefix: str,
    types: tuple[str, ...],
    tags: tuple[str, ...],
    form: str | None,
    output: str | None,
    stream_column: str,
    type_column: str,
    time_column: str,
    archive: str | None,
    *,
    skip_removed: bool,
) -> None:
    """Export the events of JOURNAL as an event log that `calliope import` reads, or the records of a collection.

    Events keep the order of the journal. CRDT keys and records are no events, so they are left out. If the journal has
    some and you select no events, a note on standard error counts them. `calliope backup` saves them.

    JSON lines and msgpack preserve every event: type, data, tags, metadata, id and timestamp. JSON cannot represent
    bytes, NaN and keys other than text. An event with such a value is refused; use msgpack for it.

    JSON lines have the columns stream, type and time, and the fields of the event. CSV has the same columns, all as
    text. If a spreadsheet would take a text for a formula, an apostrophe is added before it, which import removes.
    CSV leaves out the streams that begin with calliope:, unless you select only them.

    The time is the one with which the event was imported, or else the time when it was persisted.

    With --collection, each line is a record: its id, and its fields under their stored names. It needs no classes, and
    a node may run meanwhile. A record that cannot be read is named on standard error, and the exit code is then 1.
    """
    with checked_arguments():
        form = form or _form_of(output)
        _check_output(output, chosen(named, journal), archive)
        columns = Columns(stream_column, type_column, time_column)
        if form == "jsonl":
            columns = replace(EXACT_JSON_LINES, stream=stream_column, type=type_column, time=time_column)
    if collection is not None:
        _export_collection(chosen(named, journal), collection, form, output)
        return
    opened = existing(chosen(named, journal), read_only=True, archive=archive)
    select = partial(_selected, stream=stream, prefix=prefix, types=types, tags=tags, skip_removed=skip_removed)
    is_whole = stream is None and not (prefix or types or tags)
    with _output(output) as file:
        if not file.seekable() or file.isatty():  # the first lines may reach the terminal, also through `head`
            progress.hide()
        written = anyio.run(partial(_export, opened, select, file, form, columns, is_whole=is_whole))
        file.flush()
    _note_exported(counted(written, "event"), output)


def _export_collection(url: str, collection: str, form: str, output: str | None) -> None:
    context = click.get_current_context()
    for option in context.command.params:
        is_typed = context.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE
        if is_typed and option.name not in ("named", "journal", "collection", "form", "output"):
            raise click.UsageError(f"{option.opts[0]} applies to events; leave it out with --collection.")
    if form == "msgpack":
        raise click.UsageError("Records are exported as jsonl, csv or tsv, not as msgpack.")
    with checked_arguments():
        checked_key(collection, "--collection")
    opened, export = existing(url, read_only=True), RecordExport(collection)
    with _output(output) as file:
        anyio.run(export.run, opened, file, form)
        file.flush()
    _note_exported(counted(export.count, "record"), output)
    if export.unreadable_count:
        raise CalliopeError(f"the export lacks {counted(export.unreadable_count, 'record')} that cannot be read")


def _note_exported(what: str, output: str | None) -> None:
    note(f"{what} exported" + ("" if output in (None, "-") else f" to {output}"))


def _form_of(output: str | None) -> str:
    """Return the format for the name of the output file; JSON lines if the name does not tell.

    Raises:
        ValueError: the name has the suffix of a format that cannot be written.
    """
    suffix = Path(output or "").suffix.lower()
    if suffix in _NOT_WRITTEN:
        raise ValueError(f"{output!r} would not be a {suffix} file; name it .csv, .jsonl or .msgpack")
    try:
        form = form_of(output or "")
    except ValueError:
        return "jsonl"
    return form if form in FORMS else "jsonl"


def _check_output(output: str | None, *journals: str | None) -> None:
    """Raise a `ValueError` if the output would replace a file of any journal, or of another SQLite database."""
    if output is None or output == "-":
        return
    paths = [path.resolve() for url in journals if url is not None and (path := path_of(url)) is not None]
    target = Path(output).resolve()
    for file in [Path(f"{path}{suffix}") for path in paths for suffix in ("", "-wal", "-shm", "-mark")]:
        if file == target or (file.exists() and target.exists() and file.samefile(target)):
            raise ValueError(f"{output!r} is a file of the journal; nothing was written; name another output file")
    database = re.sub(r"-(wal|shm|mark)$", "", str(target))
    # A journal whose first page is damaged still has its mark, and may have the only copy of some events.
    if is_sqlite_file(str(target)) or is_sqlite_file(database) or os.path.exists(f"{database}-mark"):
        raise ValueError(
            f"{output!r} is a file of a journal or of another database; nothing was written; name another output file"
        )


async def _export(
    opened: Journal,
    selected: Callable[[Journal], Records],
    file: BinaryIO,
    form: str,
    columns: Columns,
    *,
    is_whole: bool,
) -> int:
    async with opened as journal:
        with checked_arguments():
            records = selected(journal)
        written = await _write(records, file, form, columns)
        if is_whole:
            file.flush()
            await mention_keys(journal, _LEFT_OUT)
        return written


async def _write(records: Records, file: BinaryIO, form: str, columns: Columns) -> int:
    if sys.stderr.isatty() and not file.isatty():
        records = _with_progress(records, twice=form in ("csv", "tsv"))
    if form == "msgpack":
        if file.isatty():
            raise click.UsageError("msgpack is binary, and could control the terminal; name a file with --output.")
        return await export_msgpack(records, file)
    text = TextIOWrapper(file, encoding="utf-8", newline="")  # keeps line ends as they are
    try:
        if form == "jsonl":
            written = await export_json_lines(records, text, columns)
        else:
            written = await export_csv(records, text, columns, delimiter="\t" if form == "tsv" else ",")
    except ExportError as error:
        raise CalliopeError(f"{error} (--format msgpack)" if error.option else str(error)) from error
    text.detach()
    return written


def _with_progress(records: Records, *, twice: bool) -> Records:
    read = count(1)

    def show(record: RecordedEvent[UntypedEvent]) -> RecordedEvent[UntypedEvent]:
        if (number := next(read)) % STEP == 0:
            progress.show(f"{number:,} events read" + ("; this format reads each event twice" if twice else ""))
        return record

    return records.map(show)


def _selected(
    journal: Journal, *, stream: str | None, prefix: str, types: Sequence[str], tags: Sequence[str], skip_removed: bool
) -> Records:
    """Return the records of a journal that meet every condition."""
    if stream is None:
        records = journal.records(
            prefix=prefix, types=types, tags=tags, event_type=UntypedEvent, skip_removed=skip_removed
        )
        return records.filter(lambda record: record.stream_id != LEDGER_ID)  # it describes only this journal
    records = journal.event_stream(stream, UntypedEvent).records(skip_removed=skip_removed)
    if not stream.startswith(prefix):
        return Source.empty()
    if types:
        records = records.filter(lambda record: record.type in types)
    return records.filter(lambda record: record.tags.issuperset(tags)) if tags else records


@contextmanager
def _output(name: str | None) -> Iterator[BinaryIO]:
    """Open a file to write to. A named file appears under its name only when it is complete, and keeps its mode."""
    if name is None or name == "-":
        yield sys.stdout.buffer
        return
    path = Path(name)
    if path.exists() and not path.is_file():  # a rename would replace the pipe or device, such as /dev/null
        with path.open("wb") as file:
            yield file
        return
    path = path.resolve()  # a rename would replace a link too
    part = Path(f"{path}.part")
    try:
        part.unlink(missing_ok=True)  # a killed export may have left it, with another mode
        with open(part, "wb", opener=open_private) as file:
            with suppress(OSError):  # there is no earlier export, or the file system has fixed modes
                shutil.copymode(path, part)
            yield file
        os.replace(part, path)
    finally:
        part.unlink(missing_ok=True)
